// The Markov chain of swaps and flips: it proposes trials and accepts them. It is the same chain as
// SwapMonteCarlo of quorum_md.swaps, trial by trial.
//
// The random numbers of trial t (0, 1, … over the life of a seed) depend only on the seed and t. So
// coming trials are known, and can be evaluated together. They are decided in order, and evaluated
// anew if an accepted trial has made them stale. The chain does not depend on these batches.
//
// Most trials are rejected by an estimate s of their cost. quorum_md.swaps.log_largest explains why
// the distribution stays exact.

#pragma once

#include "swap/local_energies.h"

#include <array>
#include <optional>

namespace quorum {

// The atoms that take part, in the order in which the chain counts them.
struct Sites {
  std::vector<int> atom;       // index in the system
  std::vector<int> species;
  std::vector<std::vector<int>> neighbours;    // sites near a site, each once; for NEIGHBOR_SWAP
};

// Two species, counted from 0, and the counts of their trials.
struct SpeciesPair {
  int first, second;
  int64_t attempts = 0, accepted = 0;
};

class SwapChain {
 public:
  void set_species(int n);
  int pair_index(int one, int other) const;
  // Accepted trials in which a species took part; -1 if the weights give it no partner.
  int64_t count_changes(int species) const;
  // Runs trials, which change `sites`. `kT` is in the unit of mu. All ranks call it.
  // Returns their work in energies of atoms, counted so that it depends on neither ranks nor batches.
  double run(int n_trials, double kT, LocalEnergies &energies);
  // Returns, for each of two species, the sum over its sites of the Fermi function of the cost of a flip.
  // It is estimated from at most `most` evenly spaced sites, and changes nothing. Call it after `run`.
  std::array<double, 2> measure_rates(int most, LocalEnergies &energies) const;
  // Counts a trial of two species that another move has made.
  void count_swap(int one, int other, bool is_accepted);

  // rules; the moves are the classes of quorum_md.swaps
  enum Move { CANONICAL_SWAP, NEIGHBOR_SWAP, FLIP } move = CANONICAL_SWAP;
  std::vector<int> numbers;           // atomic number of a species
  std::vector<double> pair_weights;   // for CANONICAL_SWAP; empty: the numbers of pairs of atoms
  std::vector<double> mu;             // for FLIP: adds - Σ mu N to the energy
  LocalEnergies *cheaper = nullptr;    // for estimates
  double kappa = 0.0;                 // for FLIP: adds kappa n Σ (N / n - target)²
  std::vector<double> target;
  double scale = 1.0;                 // from eV to the unit of mu, kappa and kT

  uint64_t seed = 0;
  int batch = 0;                  // trials to evaluate ahead; 0: automatic
  int64_t n_trials = 0;           // made so far
  int64_t n_before = 0;           // trials of other fixes with this seed: their numbers are skipped
  uint64_t world = 0;             // partition of LAMMPS; each has its own random numbers
  int64_t n_accepted = 0;
  int64_t n_known = 0;            // trials whose differences were known already
  std::vector<SpeciesPair> pairs;    // first < second, in dictionary order
  Sites sites;

 private:
  struct Trial {
    int site[2] = {-1, -1};       // a flip has only the first
    int to[2] = {0, 0};           // new species of the sites
    size_t slot[2] = {0, 0};      // places in slots_, for CANONICAL_SWAP
    int pair = -1;                // index in `pairs`; -1 for like atoms: nothing happens
    double uniform = 0.0;
  };
  void start();
  Trial propose(int64_t count) const;
  void parts(const Trial &trial, LocalEnergies &energies, std::vector<Change> &changes) const;
  void look_ahead(int64_t end, LocalEnergies &energies, LocalEnergies::Summed summed);
  std::optional<double> estimate(const Trial &trial, std::vector<Change> &changes) const;
  int horizon(const LocalEnergies &energies) const;
  double difference(const Trial &trial, const std::vector<Change> &changes,
                    LocalEnergies &energies) const;
  void accept(const Trial &trial, LocalEnergies &energies);

  std::vector<std::vector<int>> slots_;       // sites of a species
  std::vector<double> cumulative_;            // running sum of the weights of the pairs
  std::vector<int64_t> n_of_species_;
  std::vector<Change> current_, estimated_;    // parts of the current trial, for either model
  LocalEnergies *estimating_ = nullptr;        // source of estimates; nullptr: none
  LocalEnergies::Summed estimates_sum_ = LocalEnergies::ALL;
  double kT_ = 0.0;
  int64_t n_touched_ = 0, n_attempted_ = 0, n_moved_ = 0;    // counts for `horizon`
};

}    // namespace quorum
