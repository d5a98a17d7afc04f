// Energy differences for a change of elements at one or two sites, at fixed positions. They are in eV,
// one for each column of the model: the members, then the baseline if there is one. LocalEnergies of
// quorum_md.models.frozen is the same algorithm in Python.
//
// The centers of a site are the atoms whose energies depend on its element; all its periodic images
// change with it. If a model needs only the neighbours of an atom (ModelFacts::environments_suffice), only
// these centers are evaluated, for many changes in one call. Models that look farther are evaluated
// for the region on which the centers depend, or for the whole system if that is not much larger.
//
// The differences of two sites without a common center add up. A stored difference stays valid until
// an accepted change has a common center with it.
//
// All ranks hold everything but the energies of single centers. Every change is evaluated on one rank,
// always in the same way, so that the numbers do not depend on the number of ranks.

#pragma once

#include "common/team.h"
#include "model/measure.h"
#include "model/clusters.h"

namespace quorum {

struct System {
  Box box;
  std::vector<double> positions_A;    // 3 per atom, in an order that all ranks share
  std::vector<int> numbers;           // atomic numbers
};

// New elements of one site, or of the two sites of a swap.
struct Change {
  int n_sites = 0;
  int site[2] = {}, number[2] = {};
};

// Numbers of centers and changes that were evaluated so far, on all ranks.
struct Evaluated {
  int64_t centers = 0, changes = 0;
};

class LocalEnergies {
 public:
  LocalEnergies(Evaluator &model, const ModelFacts &facts, Team team, Evaluated &evaluated) :
      model_(model), facts_(facts), team_(std::move(team)), evaluated_(evaluated),
      n_columns_(size_t(facts.n_columns)), batch_(model.info())
  {
  }
  const ModelInfo &info() const { return model_.info(); }
  // Atoms that are evaluated for a change; known after set_atoms.
  enum class Scope { ENVIRONMENTS, REGION, WHOLE };
  Scope scope() const { return scope_; }
  int n_ranks() const { return team_.n_ranks; }
  // Sets the system. Stored differences are kept if it is unchanged.
  void set_atoms(const System &system);

  // True if the energy of some atom depends on both sites.
  bool have_common_center(int one, int other);
  // A number that identifies a change.
  uint64_t key(const Change &change) const;
  // Atoms whose energies are summed: all centers of a change, or only the changed atoms.
  enum Summed { ALL, OWN };
  // Stored differences of the columns, or nullptr. The pointer is valid until the next evaluation.
  const double *difference_eV(const Change &change, Summed summed = ALL) const;
  double mean_eV(const Change &change, Summed summed = ALL) const;    // mean over the columns
  void add_to(std::vector<double> &totals_eV, const Change &change) const;
  // Evaluates and stores differences. All ranks call it with the same changes.
  void evaluate(const std::vector<Change> &changes, Summed summed = ALL);
  // Accepts a change whose differences are stored. Returns the number of sites that it makes stale.
  int apply(const Change &change);
  // About the number of energies of atoms that the evaluation of a change takes.
  double count_work(const Change &change);
  // Returns the change of the driving energy if each of many sites gets the element of an atom, and
  // sets the number of energies of atoms that this took. All ranks call it.
  double propose(const std::vector<int> &sites, const std::vector<int> &atoms, double &work);
  void accept_proposal();
  const System &system() const { return system_; }
  // Running totals of the columns. All ranks call it.
  const std::vector<double> &totals_eV();
  // Replaces the running totals by a full evaluation. Returns their largest difference, in eV.
  double check();

 private:
  struct Known {
    int64_t time;
    std::vector<double> differences_eV;
  };
  struct Term {
    double *result;
    int row;        // row of the batch with the energies after the change
    int center;     // atom whose current energies are subtracted; -1: none
  };
  struct Proposal {
    std::vector<int> sites, numbers;    // only the sites that change
    std::vector<int> centers;
    std::vector<double> rows_eV;        // new energies of the centers
    std::vector<double> differences_eV;
  };
  void toggle_proposal();
  double evaluate_centers_of_proposal();
  double evaluate_region_of_proposal();
  std::vector<double> evaluate_rows(const std::vector<int> &centers);
  void share_rows(const std::vector<int> &centers, const std::vector<double> &rows_eV);
  void add_energies(Scope scope, double sign, double *result);
  int number(int site) const { return system_.numbers[size_t(site)]; }
  const std::vector<int> &centers_near(int site);
  Change set_elements(const Change &change);
  void add_center(int atom);
  void add(const Change &change, Summed summed, double *result);
  void forward_batch();
  void forward(const Change &change, Scope scope, double *result);
  const Cluster &whole();
  std::vector<double> evaluate_totals();
  void on_all_ranks(std::vector<double> &values, const std::function<void()> &work);

  Evaluator &model_;
  ModelFacts facts_;
  Team team_;
  Evaluated &evaluated_;
  Scope scope_ = Scope::WHOLE;
  size_t n_columns_;
  System system_;
  Cells cells_, reach_;                      // out to the cutoff, and to the range
  std::vector<std::vector<int>> centers_;    // centers of each site, itself first; filled on demand
  std::vector<std::vector<Near>> near_;      // neighbours of each site, if environments suffice

  // both for ALL and for OWN
  std::unordered_map<uint64_t, Known> known_[2];
  std::vector<int64_t> touched_at_[2];          // time at which the differences of a site became stale
  int64_t time_ = 1;
  std::vector<int64_t> mark_;
  int64_t n_marks_ = 0;

  std::vector<std::vector<double>> current_eV_;    // energies of each center; empty: not known
  std::vector<double> totals_eV_;            // empty: not known

  Environments batch_;                       // centers of the next call of the model
  std::vector<Term> terms_;                  // rows of the batch that add to results
  std::vector<std::pair<int, int>> current_rows_;    // (row, center) of the rows for current_eV_
  int64_t n_evaluated_ = 0;                  // centers of this rank that are not yet in evaluated_
  Proposal proposal_;
  std::vector<char> is_shared_;              // whether all ranks have the current_eV_ of a center
  size_t region_size_ = 0;                   // atoms in the region of one site
  Surroundings region_;
  Cluster whole_;                            // empty until it is needed
};

}    // namespace quorum
