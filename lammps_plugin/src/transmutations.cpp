// Variance-constrained semi-grand-canonical Monte Carlo for tabulated embedded-atom and pair potentials, in
// which a trial evaluates only the neighbours of its atom. For phases/sampling/chemistry/local_swaps.py.

#include "learned/random.h"

#include <algorithm>
#include <cmath>
#include <vector>

namespace quorum {

// Tables on even grids from 0, between whose points energies in eV are interpolated linearly.
struct EmbeddedTables {
  int32_t n_kinds, n_distances, n_densities;    // a pair potential has no densities
  double cutoff_A, density_step;
  const double *radial;       // (distances, kinds, kinds, 2): pair energy; density that the first gives the second
  const double *embedding;    // (kinds, densities)
};

struct PeriodicAtoms {
  int32_t n_atoms;
  const double *cell_A;      // (3, 3), a lower triangle
  const double *widths_A;    // (3,) between opposite faces; each exceeds the cutoff
  const double *scaled;      // (3, atoms), from 0 to 1
  int32_t *kinds;
};

// The energy n Σ [κ (c − t)² / 2 − μ c] of the fractions c among the n atoms of these kinds, in each group.
struct Constraint {
  int32_t n_kinds, n_groups;
  const int32_t *kinds;
  const int32_t *groups;            // (atoms,)
  const double *mu_eV, *targets;    // (groups, kinds)
  double kappa_eV, kT_eV;
};

class EmbeddedAtoms {
  struct Bond {
    int atom, bin;
    double share;    // of the next point of the tables
  };

 public:
  EmbeddedAtoms(const EmbeddedTables &tables, const PeriodicAtoms &atoms) :
      tables_(tables), kinds_(atoms.kinds), bonds_(size_t(atoms.n_atoms)), densities_(bonds_.size()),
      embedding_eV_(bonds_.size())
  {
    find_bonds(atoms);
    for (int i = 0; tables.n_densities && i < atoms.n_atoms; i++) {
      for (const Bond &bond : bonds_[i]) densities_[i] += radial(bond, kinds_[bond.atom], kinds_[i], DENSITY);
      embedding_eV_[i] = embed(kinds_[i], densities_[i]);
    }
  }

  // Returns the change of the energy if atom i took this kind.
  double propose(int i, int kind)
  {
    const std::vector<Bond> &bonds = bonds_[i];
    const int former = kinds_[i];
    double change_eV = 0.0, own_density = 0.0, step = 0.0;
    changes_.clear();
    for (size_t k = 0; k < bonds.size(); k++) {
      const Bond &bond = bonds[k];
      const int j = bond.atom, other = kinds_[j];
      change_eV += radial(bond, kind, other, ENERGY) - radial(bond, former, other, ENERGY);
      if (!tables_.n_densities) continue;
      own_density += radial(bond, other, kind, DENSITY);
      step += radial(bond, kind, other, DENSITY) - radial(bond, former, other, DENSITY);
      if (k + 1 < bonds.size() && bonds[k + 1].atom == j) continue;    // a further image of that atom
      change_eV += propose_density(j, other, densities_[j] + step);
      step = 0.0;
    }
    return tables_.n_densities ? change_eV + propose_density(i, kind, own_density) : change_eV;
  }

  // Makes the change that was proposed last.
  void accept(int i, int kind)
  {
    kinds_[i] = kind;
    for (const Change &change : changes_) {
      densities_[change.atom] = change.density;
      embedding_eV_[change.atom] = change.embedding_eV;
    }
  }

 private:
  enum Column { ENERGY, DENSITY };
  struct Change {
    int atom;
    double density, embedding_eV;
  };

  double radial(const Bond &bond, int first, int second, Column column) const
  {
    const int n = tables_.n_kinds;
    const double *at = tables_.radial + 2 * ((bond.bin * n + first) * n + second) + column;
    return at[0] + bond.share * (at[2 * n * n] - at[0]);
  }

  double embed(int kind, double density) const
  {
    const double place = density * per_density_;
    const int bin = int(std::clamp(place, 0.0, tables_.n_densities - 2.0));
    const double *at = tables_.embedding + size_t(kind) * tables_.n_densities + bin;
    return at[0] + (place - bin) * (at[1] - at[0]);
  }

  double propose_density(int atom, int kind, double density)
  {
    changes_.push_back({atom, density, embed(kind, density)});
    return changes_.back().embedding_eV - embedding_eV_[atom];
  }

  // The images of one neighbour follow each other in the list of an atom.
  void find_bonds(const PeriodicAtoms &atoms)
  {
    const int n = atoms.n_atoms;
    const double *cell = atoms.cell_A, cutoff_A = tables_.cutoff_A;
    const double per_A = (tables_.n_distances - 1) / cutoff_A;
    const double expected = 4.2 * std::pow(cutoff_A, 3) * n / (cell[0] * cell[4] * cell[8]);
    for (auto &bonds : bonds_) bonds.reserve(size_t(1.2 * expected));
    double far[3];    // scaled distance beyond which the next image may be within the cutoff
    for (int axis = 0; axis < 3; axis++) far[axis] = 1.0 - cutoff_A / atoms.widths_A[axis];
    for (int i = 0; i < n; i++)
      for (int j = 0; j < i; j++) {
        double nearest[3];
        int doubled = 0;    // a bit for each axis with two images
        for (int axis = 0; axis < 3; axis++) {
          const double step = atoms.scaled[axis * n + j] - atoms.scaled[axis * n + i];
          nearest[axis] = step - (int(step + 1.5) - 1);
          doubled |= int(std::abs(nearest[axis]) > far[axis]) << axis;
        }
        for (int image = doubled;; image = (image - 1) & doubled) {
          double s[3] = {nearest[0], nearest[1], nearest[2]};
          for (int axis = 0; image >> axis; axis++)
            if (image >> axis & 1) s[axis] -= std::copysign(1.0, s[axis]);
          const double x = s[0] * cell[0] + s[1] * cell[3] + s[2] * cell[6];
          const double y = s[1] * cell[4] + s[2] * cell[7], z = s[2] * cell[8];
          if (const double square = x * x + y * y + z * z; square < cutoff_A * cutoff_A) {
            const double place = std::sqrt(square) * per_A;
            const int bin = std::min(int(place), tables_.n_distances - 2);
            bonds_[i].push_back({j, bin, place - bin});
            bonds_[j].push_back({i, bin, place - bin});
          }
          if (!image) break;
        }
      }
  }

  const EmbeddedTables tables_;
  const double per_density_ = 1.0 / tables_.density_step;
  int32_t *kinds_;
  std::vector<std::vector<Bond>> bonds_;
  std::vector<double> densities_, embedding_eV_;
  std::vector<Change> changes_;
};

}    // namespace quorum

// Makes so many trials for each atom that may change, and returns the change of the potential energy in eV.
// `rates` (groups, 2) may be null. For two kinds, it gets the sum over the atoms of each group and kind of the
// Fermi function of the cost of changing one, after the trials.
extern "C" double quorum_transmute(const quorum::EmbeddedTables *tables, const quorum::PeriodicAtoms *atoms,
                                   const quorum::Constraint *constraint, double trials_per_atom, uint64_t seed,
                                   double *rates)
{
  quorum::EmbeddedAtoms state(*tables, *atoms);
  quorum::learned::Random random{seed};
  const int n_kinds = constraint->n_kinds;
  std::vector<int> places(size_t(tables->n_kinds), -1), movable;
  std::vector<int> sizes(size_t(constraint->n_groups), 0), counts(sizes.size() * size_t(n_kinds), 0);
  const int32_t *groups = constraint->groups;
  for (int k = 0; k < n_kinds; k++) places[constraint->kinds[k]] = k;
  for (int i = 0; i < atoms->n_atoms; i++)
    if (const int place = places[atoms->kinds[i]]; place >= 0) {
      movable.push_back(i);
      sizes[groups[i]]++;
      counts[groups[i] * n_kinds + place]++;
    }
  const int n = int(movable.size());
  const auto slope_eV = [&](int group, int kind, double step) {
    const int k = group * n_kinds + kind;
    return constraint->kappa_eV * ((counts[k] + step) / sizes[group] - constraint->targets[k]) - constraint->mu_eV[k];
  };
  const auto bias_eV = [&](int i, int from, int to) {
    return slope_eV(groups[i], to, 0.5) - slope_eV(groups[i], from, -0.5);
  };
  double total_eV = 0.0;
  for (int trial = 0; trial < trials_per_atom * n; trial++) {
    const int i = movable[random.below(n)], from = places[atoms->kinds[i]];
    const int to = (from + 1 + random.below(n_kinds - 1)) % n_kinds;
    const double change_eV = state.propose(i, constraint->kinds[to]);
    const double cost_eV = change_eV + bias_eV(i, from, to);
    if (!(random.uniform() < std::exp(-cost_eV / constraint->kT_eV))) continue;
    state.accept(i, constraint->kinds[to]);
    counts[groups[i] * n_kinds + from]--;
    counts[groups[i] * n_kinds + to]++;
    total_eV += change_eV;
  }
  if (rates && n_kinds == 2)
    for (const int i : movable) {
      const int from = places[atoms->kinds[i]];
      const double cost_eV = state.propose(i, constraint->kinds[1 - from]) + bias_eV(i, from, 1 - from);
      rates[2 * groups[i] + from] += 1.0 / (1.0 + std::exp(cost_eV / constraint->kT_eV));
    }
  return total_eV;
}
