// Metropolis swaps on a rigid lattice with pair energies, for analysis/lattice_members.py.

#include "learned/random.h"

#include <algorithm>
#include <cmath>
#include <vector>

namespace quorum {

// The bonds of site i are those from first_bond[i] to first_bond[i + 1], with rising neighbours. Both
// ends list a bond.
struct Lattice {
  int32_t n_sites, n_kinds, n_shells;
  const int32_t *first_bond, *neighbour, *shell;
};

class LatticeChain {
  using Four = float __attribute__((vector_size(16)));    // a number for each of four kinds

 public:
  // `energies` (shells, kinds, kinds) are in kT, and 0 for like pairs.
  LatticeChain(const Lattice &lattice, const double *energies, int32_t *kinds) :
      lattice_(lattice), kinds_(kinds), n_groups_((lattice.n_kinds + 3) / 4),
      energies_(size_t(n_groups_) * lattice.n_kinds * lattice.n_shells),
      fields_(size_t(n_groups_) * lattice.n_sites), steps_(size_t(lattice.n_shells))
  {
    for (int shell = 0; shell < lattice.n_shells; shell++)
      for (int a = 0; a < lattice.n_kinds; a++)
        for (int b = 0; b < lattice.n_kinds; b++) of_shells(b / 4, a)[shell][b % 4] = float(*energies++);
    for (int site = 0; site < lattice.n_sites; site++)
      for (int group = 0; group < n_groups_; group++) add(site, group, of_shells(group, kinds[site]));
  }

  void try_swap(int i, int j, learned::Random &random)
  {
    const int a = kinds_[i], b = kinds_[j];
    if (a == b) return;
    float cost = field(i, b) - field(i, a) + field(j, a) - field(j, b);
    const int32_t *all = lattice_.neighbour, *end = all + lattice_.first_bond[i + 1];
    for (auto *k = std::lower_bound(all + lattice_.first_bond[i], end, j); k < end && *k == j; k++)
      cost += 2 * of_shells(b / 4, a)[lattice_.shell[k - all]][b % 4];    // their own bond does not change
    if (cost > 0.0f && random.uniform() >= std::exp(-cost)) return;
    change(i, b);
    change(j, a);
  }

 private:
  float field(int site, int kind) const { return fields_[size_t(kind / 4) * lattice_.n_sites + site][kind % 4]; }
  Four *of_shells(int group, int kind) { return &energies_[(group * lattice_.n_kinds + kind) * lattice_.n_shells]; }

  // Adds a value for each shell to the fields of the neighbours of a site.
  void add(int site, int group, const Four *values)
  {
    Four *fields = &fields_[size_t(group) * lattice_.n_sites];
    const int32_t *neighbour = lattice_.neighbour, *shell = lattice_.shell;
    const int end = lattice_.first_bond[site + 1];
    for (int k = lattice_.first_bond[site]; k < end; k++) fields[neighbour[k]] += values[shell[k]];
  }

  void change(int site, int kind)
  {
    for (int group = 0; group < n_groups_; group++) {
      const Four *before = of_shells(group, kinds_[site]), *after = of_shells(group, kind);
      for (int shell = 0; shell < lattice_.n_shells; shell++) steps_[shell] = after[shell] - before[shell];
      add(site, group, steps_.data());
    }
    kinds_[site] = kind;
  }

  const Lattice lattice_;
  int32_t *kinds_;
  const int n_groups_;
  std::vector<Four> energies_;
  std::vector<Four> fields_;    // the energy that each site would have as each kind
  std::vector<Four> steps_;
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
      chain.try_swap(i, j, random);
    }
    arrangements = std::copy_n(kinds, n, arrangements);
  }
}
