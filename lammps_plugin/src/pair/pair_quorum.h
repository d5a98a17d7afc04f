// pair_style quorum: a committee of machine-learning potentials drives by its mean or by one member,
// and the energy of every member and the spread per atom are there for output.

#pragma once

#include "model/drive.h"
#include "pair.h"
#include "pair/charges.h"
#include "pair/deviation.h"
#include "pair/displacements.h"
#include "pair/lookout.h"
#include "model/atom_energies.h"

#include <functional>

namespace LAMMPS_NS {

// `run … pre no` does not call init_style().
inline constexpr char NOT_READY[] =
    "the potential is another one than in the last run; leave out `pre no`";

class PairQuorum : public Pair {
 public:
  // opens the torch part; throws std::runtime_error if there is none
  using Opener = quorum::Evaluator *(*)(const quorum::Options &, std::string &);

  PairQuorum(class LAMMPS *lmp, Opener opener);
  ~PairQuorum() override;
  void compute(int eflag, int vflag) override;
  void settings(int narg, char **arg) override;
  void coeff(int narg, char **arg) override;
  void init_style() override;
  double init_one(int i, int j) override;
  void finish() override { displacements_.write_log(); }
  void *extract(const char *name, int &dimension) override;
  void reinit() override {}    // after fix adapt: nothing depends on what it changes
  void *extract_peratom(const char *name, int &ncol) override;
  void add_tally_callback(class Compute *compute) override;
  int pack_reverse_comm(int n, int first, double *buffer) override;
  void unpack_reverse_comm(int n, int *list, double *buffer) override;
  bool has_other_elements() const;
  // energy of one atom from its neighbours, for fix sgcmc; LAMMPS before 2025 does not ask for it,
  // hence no `override`
  double compute_atomic_energy(int i, class NeighList *neighbours);

  void take_kspace_energy();    // into the members; for fix quorum/charges

  // for fix quorum/swap
  bool has_charges() const { return bool(charges_); }
  std::shared_ptr<quorum::Evaluator> open_another(const std::string &name, quorum::ModelFacts &facts);
  const std::string &file() const { return options_.file; }
  quorum::Evaluator &model() { return *model_; }
  const quorum::ModelFacts &facts() const { return facts_; }
  int model_number() const { return model_number_; }    // a new one whenever a model is opened
  bool is_ready() const { return is_ready_; }
  int atomic_number(int type) const { return number_of_type_[type]; }    // 0: none
  double energy_unit() const { return energy_unit_; }                     // per eV
  double scale() const;
  // columns of the last evaluation, summed over the atoms of this rank
  const std::vector<double> &totals_eV() const { return totals_eV_; }

 private:
  // What the model gets in a step: copies of all edges, the lists of LAMMPS, or only the atoms.
  enum class Input { EDGES, LISTS, ATOMS };

  void together(const std::function<void()> &work, const std::string &who = "pair_style quorum: ");
  void load();
  void close_model();
  bool is_driven_by_mean() const { return driven_by_ == "mean"; }
  void log_gpus();
  void init_ghosts();
  bool needs_lists_always() const;
  std::string open_file(const quorum::Options &options, std::shared_ptr<quorum::Evaluator> &model,
                        quorum::ModelFacts &facts, const std::string &who = "pair_style quorum: ");
  std::string not_local() const;
  int known_number(const std::string &element) const;
  void take_elements();
  void init_charges();
  void check_masses() const;
  void check_computes();
  void renew_fixes();
  template <class Condition> bool any_of_ours(Condition &&holds) const;
  void check_neighbours();
  void check_request() const;
  void check_rounding(const std::vector<double> &rows_eV);
  void find_numbers();
  const NeighList &current_list();
  void build_layout(bool direct);
  const std::vector<double> &summed(const std::vector<double> &rows_eV);
  const std::vector<double> &evaluate_lists();
  std::vector<double> evaluate_atoms(bool with_rows);
  void take_rows(const std::vector<double> &rows_eV, const quorum::Drive &drive, bool with_total,
                 bool with_spread);
  void take_virial(const quorum::Tensor &virial);
  template <class... Edges> void take_atom_virials(const Edges &...edges);
  void take_gradient(const quorum::Gradient &gradient);
  void write_deviation();
  bool is_perturbed() const;
  bool are_members_due() const;
  bool are_turns_allowed() const;
  void add_remainders(Input input, bool empty);

  Opener opener_;
  quorum::Options options_;
  std::shared_ptr<quorum::Evaluator> model_;
  quorum::ModelFacts facts_;
  std::string driven_by_;                 // value of the keyword: "mean", or a member
  int model_number_ = 0;
  double remote_s_ = 0.0;                 // for extract()
  double may_overlap_ = 0.0;              // likewise: 0 or 1
  double has_alarm_ = 0.0;                // likewise
  bool uses_torch_module_ = false;        // of `open_another`, which other instances may share
  bool is_ready_ = false;                 // init_style() has seen this model
  int n_members_ = 0;
  bool fold_ = false;                     // images of an atom are one atom
  double energy_unit_ = 1.0;              // LAMMPS energy units per eV
  double unit_ = 1.0;                     // the same, times the factor of fix adapt
  double **scale_ = nullptr;              // that factor, per pair of types
  bigint rounding_step_ = -1;             // first step of the run whose rounding was checked
  int n_evaluated_ = 0;                   // steps so far; the time of Python is printed after five
  int hidden_ = 0;                        // group bits of atoms that a trial move has taken away
  std::vector<int> number_of_type_;       // atomic number per LAMMPS type, 0: not ours
  std::vector<int> numbers_;              // the same per atom, ghosts too
  quorum::Layout layout_;
  std::vector<double> totals_eV_;         // columns, summed over the local atoms
  std::vector<double> member_energies_;   // behind pvector: of the members, in LAMMPS units
  std::vector<double> spread_;            // per local atom, LAMMPS units
  std::unique_ptr<quorum::Deviation> deviation_;
  std::vector<double> member_forces_;     // of one member, on local atoms and ghosts
  quorum::AtomEnergies atom_energies_;
  std::string outside_;                   // value of the keyword
  std::unique_ptr<Lookout> lookout_;      // none if the model has no alarm
  Displacements displacements_{lmp};
  std::unique_ptr<Charges> charges_;      // none if the model has none
  double coulomb_cutoff_A_ = 0.0;         // value of the keyword coulomb; 0 without it
  double kspace_energy_ = 0.0;            // that the members hold on the first rank
};

// The parts of a hybrid style, or the one style.
std::vector<Pair *> parts_of_pair(Force &force);

// The pair style if it is quorum, or such parts of a hybrid.
std::vector<PairQuorum *> quorum_styles(Force &force);

}    // namespace LAMMPS_NS
