// Metropolis swaps on a rigid lattice with pair energies, for analysis/_lattice_model.py.

#include "learned/random.h"

#include <cmath>
#include <vector>

namespace quorum {

// The bonds of site i are those from first_bond[i] to first_bond[i + 1]. Both ends list a bond.
struct Lattice {
  int32_t n_sites, n_kinds, n_shells;
  const int32_t *first_bond, *neighbour, *shell;
};

class LatticeChain {
 public:
  // `energies` (shells, kinds, kinds) are in kT, and 0 for like pairs.
  LatticeChain(const Lattice &lattice, const double *energies, int32_t *kinds) :
      lattice_(lattice), energies_(energies), kinds_(kinds), fields_(size_t(lattice.n_sites) * lattice.n_kinds)
  {
    for (int i = 0; i < lattice.n_sites; i++)
      for (int k = lattice.first_bond[i]; k < lattice.first_bond[i + 1]; k++)
        for (int a = 0; a < lattice.n_kinds; a++) field(i)[a] += row(k, kinds[lattice.neighbour[k]])[a];
  }

  void try_swap(int i, int j, double uniform)
  {
    const int a = kinds_[i], b = kinds_[j];
    if (a == b) return;
    double cost = field(i)[b] - field(i)[a] + field(j)[a] - field(j)[b];
    for (int k = lattice_.first_bond[i]; k < lattice_.first_bond[i + 1]; k++)
      if (lattice_.neighbour[k] == j) cost += 2 * row(k, a)[b];    // their own bond does not change
    if (cost > 0.0 && uniform >= std::exp(-cost)) return;
    change(i, b);
    change(j, a);
  }

 private:
  double *field(int site) { return &fields_[size_t(site) * lattice_.n_kinds]; }
  const double *row(int bond, int kind) const
  {
    return energies_ + (lattice_.shell[bond] * lattice_.n_kinds + kind) * lattice_.n_kinds;
  }

  void change(int site, int kind)
  {
    for (int k = lattice_.first_bond[site]; k < lattice_.first_bond[site + 1]; k++) {
      const double *before = row(k, kinds_[site]), *after = row(k, kind);
      double *other = field(lattice_.neighbour[k]);
      for (int a = 0; a < lattice_.n_kinds; a++) other[a] += after[a] - before[a];
    }
    kinds_[site] = kind;
  }

  const Lattice lattice_;
  const double *energies_;
  int32_t *kinds_;
  std::vector<double> fields_;    // the energy that each site would have as each kind
};

}    // namespace quorum

// Continues from `kinds`, with `n_trials` swaps before each row of `arrangements` (samples, sites).
extern "C" void quorum_lattice_run(const quorum::Lattice *lattice, const double *energies, int32_t *kinds,
                                   int n_samples, int n_trials, uint64_t seed, int32_t *arrangements)
{
  quorum::LatticeChain chain(*lattice, energies, kinds);
  quorum::learned::Random random{seed};
  const int n = lattice->n_sites;
  for (int sample = 0; sample < n_samples; sample++) {
    for (int trial = 0; trial < n_trials; trial++) {
      const int i = random.below(n), j = random.below(n);
      chain.try_swap(i, j, random.uniform());
    }
    for (int i = 0; i < n; i++) *arrangements++ = kinds[i];
  }
}
