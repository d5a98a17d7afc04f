// Langevin dynamics on tabulated pair potentials, for the free energies of `quorum phases`.
//
// The splitting is BAOAB, whose positions are exact in a harmonic well: Leimkuhler and Matthews,
// doi:10.1093/amrx/abs010. Lengths are in Å, and kT and all masses are 1.

#include "common/cells.h"
#include "common/split_mix.h"
#include "tables/pairs.h"

#include <cmath>
#include <cstdio>

#define QUORUM_FOR_PROCESSOR "tables/pairs.inl"
#include "common/processors.inl"

namespace quorum {

constexpr int NOISE_BITS = 12;
constexpr double WHOLE = 4294967296.0;    // an edge of the box, as a `Place`

// As `_Setup` in phases/sampling/pairs/kernel.py. The arrays must outlive the dynamics.
struct PairSetup {
  int32_t n_atoms, n_types, n_tables, n_bins;
  double cutoff_A, skin_A, spring;
  uint64_t seed;
  const int32_t *types, *table_of_pair;
  const float *tables, *fluid;      // the latter may be null
  const double *cell_A, *sites_A;   // the latter may be null
  const double *quantiles;          // 2^NOISE_BITS of the normal distribution
  double *positions_A, *velocities, *forces;
};

class PairDynamics {
 public:
  explicit PairDynamics(const PairSetup &setup) :
      setup_(setup), code_(choose<PairCode>({generic::code, avx2::code, avx512::code})),
      bins_per_A2_(setup.n_bins / (setup.cutoff_A * setup.cutoff_A))
  {
    const int length = setup.n_bins + 1;
    const double reach_A = setup.cutoff_A + setup.skin_A;
    pairs_.n_atoms = setup.n_atoms;
    pairs_.n_types = setup.n_types;
    pairs_.n_bins = setup.n_bins;
    pairs_.types.assign(setup.types, setup.types + setup.n_atoms);
    pairs_.tables.resize(setup.n_tables * length);
    std::memcpy(pairs_.tables.data(), setup.tables, pairs_.tables.size() * sizeof(Quad));
    if (setup.fluid) {
      pairs_.fluid.resize(length);
      std::memcpy(pairs_.fluid.data(), setup.fluid, length * sizeof(Quad));
    }
    for (int k = 0; k < setup.n_types * setup.n_types; k++)
      pairs_.table_starts.push_back(setup.table_of_pair[k] * length);
    std::copy_n(setup.cell_A, 9, cell_A_.begin());
    inverse_ = inverse(cell_A_);
    for (int k = 0; k < 9; k++) pairs_.cell[k] = cell_A_[k] * std::sqrt(bins_per_A2_) / WHOLE;
    pairs_.listed_bins = reach_A * reach_A * bins_per_A2_;
    for (int d = 0; d < 3; d++) {
      const int n = 1.0 / (std::hypot(inverse_[d], inverse_[3 + d], inverse_[6 + d]) * reach_A);
      pairs_.n_cells[d] = n > 3 ? n : 1;    // three cells would exclude no pair
    }
    pairs_.places.resize(setup.n_atoms);
    listed_A_.assign(3 * setup.n_atoms, HUGE_VAL);
  }

  // Sets the forces of weights[0] · pairs + weights[1] · (fluid or springs), and the two energies.
  void evaluate(const double *weights, double *energies)
  {
    update_places();
    code_.evaluate(pairs_, weights, energies);
    const double factor = -2.0 * bins_per_A2_ / WHOLE;
    const auto h = cell_A_;
    for (int i = 0; i < setup_.n_atoms; i++) {
      const Quad g = pairs_.gradients[i];
      double *force = setup_.forces + 3 * i;
      force[0] = factor * (g[0] * h[0] + g[1] * h[3] + g[2] * h[6]);
      force[1] = factor * (g[1] * h[4] + g[2] * h[7]);
      force[2] = factor * g[2] * h[8];
    }
    if (setup_.sites_A) energies[1] = add_springs(weights[1]);
  }

  // One step with the present forces, plus `external` ones unless that is null.
  void move(double timestep, double damping, const double *external)
  {
    const double kept = std::exp(-damping);
    const double kick = std::sqrt(1.0 - kept * kept);
    for (int i = 0; i < setup_.n_atoms; i++) {
      uint64_t bits = draw_bits(setup_.seed);
      for (int q = 3 * i; q < 3 * i + 3; q++, bits >>= NOISE_BITS) {
        const double force = setup_.forces[q] + (external ? external[q] : 0.0);
        const double before = setup_.velocities[q] + timestep * force;
        const double after = kept * before + kick * setup_.quantiles[bits % (1 << NOISE_BITS)];
        setup_.velocities[q] = after;
        setup_.positions_A[q] += 0.5 * timestep * (before + after);
      }
    }
  }

 private:
  // Takes the positions, and renews the lists if two atoms together have moved by the skin.
  void update_places()
  {
    const auto m = inverse_;
    double largest_A2 = 0.0;
    double second_A2 = 0.0;
    for (int i = 0; i < setup_.n_atoms; i++) {
      const double *x = setup_.positions_A + 3 * i;
      auto place = [](double scaled) { return uint32_t(int64_t(scaled * WHOLE)); };
      pairs_.places[i] = Place{place(x[0] * m[0] + x[1] * m[3] + x[2] * m[6]),
                               place(x[1] * m[4] + x[2] * m[7]), place(x[2] * m[8]), 0};
      double moved_A2 = 0.0;
      for (int d = 0; d < 3; d++) moved_A2 += std::pow(x[d] - listed_A_[3 * i + d], 2);
      second_A2 = std::max(second_A2, std::min(moved_A2, largest_A2));
      largest_A2 = std::max(largest_A2, moved_A2);
    }
    if (!pairs_.starts.empty() && std::sqrt(largest_A2) + std::sqrt(second_A2) < setup_.skin_A) return;
    code_.list_neighbours(pairs_);
    std::copy_n(setup_.positions_A, listed_A_.size(), listed_A_.begin());
  }

  // Moves the centre of mass back to that of the sites, adds the forces, and returns the energy.
  double add_springs(double weight)
  {
    const double pull = weight * setup_.spring;
    const int n = setup_.n_atoms;
    double drift_A[3] = {};
    double squares_A2[3] = {};
    for (int i = 0; i < n; i++)
      for (int d = 0; d < 3; d++) drift_A[d] += setup_.positions_A[3 * i + d] - setup_.sites_A[3 * i + d];
    for (double &sum : drift_A) sum /= n;
    for (int i = 0; i < n; i++)
      for (int d = 0; d < 3; d++) {
        setup_.positions_A[3 * i + d] -= drift_A[d];
        const double moved_A = setup_.positions_A[3 * i + d] - setup_.sites_A[3 * i + d];
        setup_.forces[3 * i + d] -= pull * moved_A;
        squares_A2[d] += moved_A * moved_A;
      }
    return 0.5 * setup_.spring * (squares_A2[0] + squares_A2[1] + squares_A2[2]);
  }

  PairSetup setup_;
  PairCode code_;
  double bins_per_A2_;
  std::array<double, 9> cell_A_, inverse_;
  TabulatedPairs pairs_;
  std::vector<double> listed_A_;    // the positions for which the lists were made
};

}    // namespace quorum

extern "C" {

// Returns null and a message on failure.
void *quorum_tables_open(const quorum::PairSetup *setup, char *message, int size)
{
  try {
    return new quorum::PairDynamics(*setup);
  } catch (const std::exception &error) {
    std::snprintf(message, size, "%s", error.what());
    return nullptr;
  }
}

void quorum_tables_close(quorum::PairDynamics *dynamics)
{
  delete dynamics;
}

// `weights` and `energies` have two numbers for each step; the energies are those before it.
void quorum_tables_run(quorum::PairDynamics *dynamics, int n_steps, double timestep, double damping,
                       const double *weights, const double *external, double *energies)
{
  for (int step = 0; step < n_steps; step++) {
    dynamics->evaluate(weights + 2 * step, energies + 2 * step);
    dynamics->move(timestep, damping, external);
  }
}
}
