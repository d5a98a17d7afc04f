// A cheap energy H of the kinds s of the atoms at fixed positions, and Metropolis swaps on it:
//
//   H = Σ_i f(s_i) · descriptors_i + Σ_bonds J(s_i, s_j, length) + Σ_i n_i · Q(s_i) n_i.
//
// n_i has, for each kind, the weighted contacts of atom i with it, minus those of a random alloy. J is
// zero for like atoms. H is linear in its weights, and the same function for a chain and its reverse.

#pragma once

#include "learned/geometry.h"
#include "learned/random.h"

#include <memory>

namespace quorum::learned {

constexpr int MOST_KINDS = 8;

// Index of a pair of unlike kinds.
inline int pair_of(int a, int b)
{
  return a > b ? a * (a - 1) / 2 + b : b * (b - 1) / 2 + a;
}

class Surrogate {
 public:
  static std::unique_ptr<Surrogate> create(int n_kinds);
  virtual ~Surrogate() = default;
  virtual int n_weights() const = 0;
  virtual void set_weights(const std::vector<double> &weights_eV) = 0;
  // Begins with a structure, after `set_weights`. The geometry must outlive its use.
  virtual void start(const Geometry &geometry, const std::vector<int> &kinds) = 0;
  virtual const std::vector<int> &kinds() const = 0;
  // Makes trials among some sites, and returns the change of H in eV. The swaps also act on `labels`,
  // which has an entry for each of the sites.
  virtual double run(const std::vector<int> &sites, std::vector<int> &labels, int n_trials,
                     double kT_eV, Random &random) = 0;
  // Changes the kind of an atom. Adds the change of dH/d(weights) to `features`, unless it is nullptr.
  virtual void change(int atom, int kind, double *features = nullptr) = 0;
};

}    // namespace quorum::learned
