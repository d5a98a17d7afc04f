// Self-learning Monte Carlo (Liu et al., Phys. Rev. B 95, 041101), for LAMMPS, i-PI and Python.
//
// A chain of swaps on a surrogate H is one proposal, which is accepted with the probability
// min(1, exp(-(ΔU - ΔH)/kT)). That is exact for any H, as long as the number of chains, their sites and
// their lengths do not depend on the kinds of the atoms.
//
// Trials are made in rounds. A round has either its plain trials, or as many chains as take the same
// work. While the sampler learns, it uses both, fits H and adapts the chains. Then it keeps the move
// that has changed the order more for its work. Work is counted in energies of single atoms.

#pragma once

#include "learned/regression.h"
#include "learned/surrogate.h"

#include <algorithm>
#include <functional>
#include <string>

namespace quorum::learned {

// Engine::surrogate_cost beside any model but the kernel of the built-in potential
constexpr double BESIDE_OTHERS = 0.1;

// Trials in which chains are learned unless the user says otherwise. A run that has fewer than
// LEAST_RUN times as many would lose too much of itself, and keeps plain trials.
inline double count_usual_learning(double n_sites) { return std::max(2000.0, 25.0 * n_sites); }
constexpr double LEAST_RUN = 3.0;

// The atoms at fixed positions, and their true energy.
struct Engine {
  std::vector<double> positions_A;
  Box box;
  std::vector<int> kinds;    // of all atoms: the species that swap come first, from 0
  std::vector<int> sites;    // atoms that may swap
  double kT_eV = 0.0;
  uint64_t seed = 0;
  double surrogate_cost = 1.0;    // factor on the work of H: 1 beside the kernel of the built-in potential

  // Makes plain trials, updates `kinds`, and returns their work.
  std::function<double(int n_trials)> run_plain;
  // Returns ΔU in eV if each atom takes the place of a site, and sets the work of that.
  std::function<double(const std::vector<int> &sites, const std::vector<int> &atoms, double &work)> evaluate;
  // Concludes that proposal. `swaps` has two kinds for each of the net swaps that it is made of.
  std::function<void(bool is_accepted, const std::vector<int> &swaps)> conclude;
};

class Sampler {
 public:
  // The first `n_learning` trials are for learning.
  Sampler(int n_species, int n_kinds, double n_learning);
  // True once plain trials have proved better; the caller then makes them itself.
  bool is_plain() const { return phase_ == PLAIN; }
  // Adds trials, and returns whether `run` has a round to make.
  bool add_trials(int64_t n_trials) { return (n_due_ += double(n_trials)) > 0.0; }
  void run(Engine &engine);
  // A sentence about the move in use. It changes only with that move.
  std::string describe() const;
  std::vector<double> state();
  // Returns false, and changes nothing, if the state is damaged or belongs to other species.
  bool restore(const std::vector<double> &state);

 private:
  enum Phase { LEARNING, CHAINS, PLAIN };
  // A mean in which old values fade.
  struct Mean {
    void add(double value, double weight, double kept)
    {
      sum = kept * sum + value;
      count = kept * count + weight;
    }
    double value() const { return count > 0.0 ? sum / count : 0.0; }
    double sum = 0.0, count = 0.0;
  };
  // What rounds of one move have achieved late in the learning.
  struct Record {
    double n_rounds = 0.0, work = 0.0;
    std::vector<double> squared_jumps;    // of the contacts of each pair of species
  };

  void learn(Engine &engine, int n_trials, Random &random);
  void fit();
  void choose_move();
  double run_chains(Engine &engine, int n_trials, Random &random);
  double run_chain(Engine &engine, bool is_single, Random &random);
  std::vector<double> count_contacts(const std::vector<int> &kinds) const;
  template <class Visit> void visit_state(const Visit &visit);

  int n_species_, n_kinds_;
  double n_learning_;
  std::unique_ptr<Surrogate> surrogate_;
  Geometry geometry_;

  // the state; all are doubles, as in restart files
  double phase_ = LEARNING;
  double n_due_ = 0.0;                 // trials still to be made; negative if a round went ahead
  double n_trials_ = 0.0;
  double n_rounds_ = 0.0;
  double n_sites_ = 0.0;               // at the first round
  double spacing_A_ = 0.0;
  double n_data_ = 0.0;
  double n_fitted_ = 0.0;              // data at the last fit
  double chain_sites_ = 4.0;           // typical number of sites of a chain
  double gain_ = 0.0;                  // of chains over plain trials; 0 if it is not known
  Mean trial_work_, chain_work_, energy_work_, acceptance_;
  Record of_plain_, of_chains_;
  std::vector<double> weights_eV_;
  Regression regression_;              // empty after the learning
};

}    // namespace quorum::learned
