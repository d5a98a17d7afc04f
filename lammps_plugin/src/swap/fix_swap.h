// fix quorum/swap: Monte Carlo trials that exchange or change the types of atoms, between steps of
// molecular dynamics, with the energies of pair_style quorum.

#pragma once

#include "fix.h"
#include "learned/sampler.h"
#include "pair/pair_quorum.h"
#include "swap/swap_chain.h"

#include <map>
#include <optional>

namespace LAMMPS_NS {

// Number of trials so far with each seed. It outlives a fix quorum/swap, also in restart files, so
// that a new fix with the same seed does not draw the same random numbers again.
class FixSeeds : public Fix {
 public:
  FixSeeds(class LAMMPS *lmp, int narg, char **arg) : Fix(lmp, narg, arg) { restart_global = 1; }
  int setmask() override { return 0; }
  void write_restart(FILE *file) override;
  void restart(char *data) override;
  std::map<uint64_t, int64_t> n_trials;
};

class FixSwap : public Fix {
 public:
  FixSwap(class LAMMPS *lmp, int narg, char **arg);
  int setmask() override { return FixConst::PRE_EXCHANGE; }
  void post_constructor() override { trials_of_seed(); }
  void init() override;
  void setup(int vflag) override;
  void pre_exchange() override;
  double compute_vector(int n) override;
  double compute_array(int row, int column) override;
  void write_restart(FILE *file) override;
  void restart(char *data) override;
  int modify_param(int narg, char **arg) override;
  void reset_target(double temperature_K) override;

 private:
  // swap/fix_swap_setup.cpp
  bool is_type(const std::string &word) const;
  int read_type(const std::string &word);
  void read_types(int narg, char **arg);
  void read_keywords(int narg, char **arg);
  void read_learning(const char *word);
  int read_pairs(int narg, char **arg);
  int read_per_type(const std::string &keyword, int narg, char **arg, std::vector<double> &values);
  double read_number(const std::string &keyword, const char *word);
  int64_t read_whole(const std::string &what, const char *word, int64_t least, int64_t most);
  void read_temperature(const std::string &word);
  void refuse(bool holds, const char *why);
  void check_rules();
  void check_system();
  void check_types();
  void open_model();
  void log_scope();

  // swap/fix_swap_learned.cpp
  void learn_by_default(const quorum::System &system);
  void run_learned(const quorum::System &system, double kT);
  void log_move();

  double temperature_K();
  void check_temperature();
  quorum::System gather();
  void find_neighbours(const quorum::System &system);
  int64_t &trials_of_seed();
  void write_types();
  void rescale_velocities(const std::vector<int> &new_types);
  template <class Visit> void visit_state(const Visit &visit);

  int n_trials_ = 0;
  int n_probed_ = 0;                      // atoms of each type, with keyword rates
  std::array<double, 2> rates_ = {};      // after the last trials
  double fixed_temperature_K_ = 0.0;
  std::string temperature_variable_, thermostat_, region_, estimate_;
  std::vector<int> types_;                // atom type of each species of the chain
  double neighbour_cutoff_A_ = 0.0;
  bool rescale_ = true, warned_ = false;
  int compared_model_ = 0;                // number of the model that setup has checked
  int64_t check_every_ = 1000;

  PairQuorum *pair_ = nullptr;
  std::optional<quorum::LocalEnergies::Scope> logged_scope_;
  std::shared_ptr<quorum::Evaluator> cheaper_model_;    // for estimates; opened once
  quorum::ModelFacts cheaper_facts_;
  std::unique_ptr<quorum::LocalEnergies> energies_, cheaper_;
  quorum::SwapChain chain_;               // energies in LAMMPS units
  std::optional<quorum::learned::Sampler> learned_;    // unless all trials are plain
  bool may_learn_ = true;                 // neither keyword learn nor a restart file has decided it
  double n_default_learning_ = 0.0;       // trials, if the fix has begun to learn by itself
  int64_t n_planned_steps_ = 0;           // of all runs together, by fix_modify
  std::string logged_move_;

  // all atoms, in the order of their IDs
  std::vector<int> type_;
  std::vector<int> local_places_;                 // place of each local atom in that order

  double last_temperature_K_ = 0.0, largest_drift_eV_ = 0.0;
  int64_t next_check_ = 0;                // accepted trials at which totals are checked again
  quorum::Evaluated evaluated_, estimated_;
};

}    // namespace LAMMPS_NS
