// pair_style quorum during a run.

#include "pair/pair_quorum.h"

#include "comm.h"
#include "compute.h"
#include "error.h"
#include "force.h"
#include "group.h"
#include "input.h"
#include "memory.h"
#include "model/rounding.h"
#include "modify.h"
#include "neighbor.h"
#include "output.h"
#include "common/styles.h"
#include "update.h"
#include "variable.h"

#include <numeric>

using namespace LAMMPS_NS;

// LAMMPS before 2025 has no such flag.
template <class P> static auto offer_atomic_energies(P *pair, int)
    -> decltype(void(pair->atomic_energy_enable = 1))
{
  pair->atomic_energy_enable = 1;
}
template <class P> static void offer_atomic_energies(P *, long) {}

PairQuorum::PairQuorum(LAMMPS *lmp, Opener opener) : Pair(lmp), opener_(opener)
{
  single_enable = 0;
  restartinfo = 0;
  one_coeff = 1;
  manybody_flag = 1;
  centroidstressflag = CENTROID_AVAIL;    // of models for which it is not, compute() says why
  comm_reverse = 3;
  ewaldflag = pppmflag = 1;    // for a model without charges, extract() tells kspace otherwise
  offer_atomic_energies(this, 0);
  no_virial_fdotr_compute = 1;    // the virial comes from the gradient, folded images included
}

PairQuorum::~PairQuorum()
{
  close_model();
  if (allocated) {
    memory->destroy(setflag);
    memory->destroy(cutsq);
    memory->destroy(cutghost);
    memory->destroy(scale_);
  }
}

// Does work that may fail on some ranks. Then all ranks end together, with one message.
void PairQuorum::together(const std::function<void()> &work, const std::string &who)
{
  const auto problem = quorum::first_problem(world, quorum::problem_of(work));
  if (!problem.empty()) error->all(FLERR, who + problem);
}

void PairQuorum::find_numbers()
{
  numbers_.resize(size_t(atom->nlocal + atom->nghost));
  for (size_t i = 0; i < numbers_.size(); i++)
    numbers_[i] = atom->mask[i] & hidden_ ? 0 : number_of_type_[atom->type[i]];
}

const NeighList &PairQuorum::current_list()
{
  if (list->occasional) neighbor->build_one(list);
  return *list;
}

// With `direct`, the layout has only the local atoms: the model reads LAMMPS's lists itself.
void PairQuorum::build_layout(bool direct)
{
  current_list();
  const quorum::AtomsView view{*atom, *list, list->inum + (ghostneigh ? list->gnum : 0), numbers_};
  const auto &requests = model_->info().requests;
  if (direct)
    quorum::start(layout_, view, 0);
  else if (fold_)
    quorum::folded(view, quorum::box_of(*domain), requests, layout_);
  else
    quorum::ghosts_as_atoms(view, requests, layout_);
  layout_.cluster.select = facts_.honours_selection;
  layout_.cluster.ids.clear();
  if (model_->info().whole_system)
    for (const int i : layout_.atom) layout_.cluster.ids.push_back(atom->tag[i]);
}

// Sum and sum of squares of the members of an atom against its first one: one pass over the row, and
// no digits lost. Four sums at a time, as every addition would wait for the one before it.
static std::array<double, 2> against_first(const double *row, int n)
{
  double sums[4] = {}, squares[4] = {};
  for (int m = 0; m + 4 <= n; m += 4)
    for (int k = 0; k < 4; k++) {
      const double difference = row[m + k] - row[0];
      sums[k] += difference;
      squares[k] += difference * difference;
    }
  for (int m = n / 4 * 4; m < n; m++) {
    const double difference = row[m] - row[0];
    sums[0] += difference;
    squares[0] += difference * difference;
  }
  return {(sums[0] + sums[1]) + (sums[2] + sums[3]),
          (squares[0] + squares[1]) + (squares[2] + squares[3])};
}

// Writes LAMMPS's energies of the driving potential, in all and per atom, and the spread per atom.
void PairQuorum::take_rows(const std::vector<double> &rows_eV, const quorum::Drive &drive,
                           bool with_total, bool with_spread)
{
  const int n_columns = facts_.n_columns;
  const bool per_atom = model_->info().energies_per_atom;
  if (eflag_atom && !per_atom)
    error->all(FLERR, "pair_style quorum: {} gives no energies per atom; leave out pe/atom",
               options_.file);
  if (with_spread) std::fill(spread_.begin(), spread_.end(), per_atom ? 0.0 : std::nan(""));
  for (size_t c = 0; c < rows_eV.size() / size_t(n_columns); c++) {
    const double *row = rows_eV.data() + c * size_t(n_columns);
    auto [sum, squares] = against_first(row, n_members_);
    squares = std::max(squares - sum * sum / n_members_, 0.0);
    const double mean = row[0] + sum / n_members_;
    const double base = model_->info().has_baseline ? row[n_members_] : mean;
    const double energy = unit_ * (base + drive.mixing * (mean - base));
    if (eflag_global && with_total) eng_vdwl += energy;
    if (!per_atom) continue;
    const int i = layout_.atom[c];
    if (eflag_atom) eatom[i] += energy;
    if (with_spread && n_members_ > 1)
      spread_[i] = std::abs(unit_) * std::sqrt(squares / (n_members_ - 1));
  }
}

void PairQuorum::take_virial(const quorum::Tensor &w)
{
  for (int v = 0; v < 6 && vflag_global; v++) {
    const auto [a, b] = quorum::COMPONENTS[v];
    // symmetrised, because some models (PET) are not exactly rotation invariant
    virial[v] += 0.5 * (w[3 * a + b] + w[3 * b + a]);
  }
}

// `edges` are the first arguments of quorum::each_edge.
template <class... Edges> void PairQuorum::take_atom_virials(const Edges &...edges)
{
  if (vflag_atom) quorum::each_edge(edges..., quorum::atom_virials(unit_, vatom[0]));
  if (cvflag_atom) quorum::each_edge(edges..., quorum::centroid_virials(unit_, cvatom[0]));
}

void PairQuorum::take_gradient(const quorum::Gradient &gradient)
{
  take_virial(quorum::add_forces(layout_, gradient, unit_, atom->f[0]));
  take_atom_virials(layout_, gradient);
}

// The reason why the energy of an atom is not a function of its neighbours; empty if it is one.
std::string PairQuorum::not_local() const
{
  if (model_->info().has_baseline)
    return options_.file + " has a weighted baseline, whose mixing depends on the whole system";
  if (fold_) return options_.file + " sees farther than the neighbours of an atom";
  return "";
}

// True if a local atom on any rank has an element of the model and fulfils a condition. Collective.
template <class Condition> bool PairQuorum::any_of_ours(Condition &&holds) const
{
  int found = 0;
  for (int i = 0; i < atom->nlocal && !found; i++)
    found = number_of_type_[atom->type[i]] && holds(i);
  MPI_Allreduce(MPI_IN_PLACE, &found, 1, MPI_INT, MPI_MAX, world);
  return found;
}

// A many-body energy is wrong if neighbours are missing in LAMMPS's lists. Checked at every step, as
// fixes may exclude pairs during a run.
void PairQuorum::check_neighbours()
{
  const auto refuse = [this](const char *what, const char *cure = "remove it") {
    error->all(FLERR, "pair_style quorum: {} removes neighbours that the energies of {} need; {}",
               what, options_.file, cure);
  };
  if (list->molskip) refuse("pair_style hybrid/molecular", "use hybrid/overlay");
  for (int i = 1; i <= atom->ntypes && list->ijskip; i++)
    for (int j = 1; j <= atom->ntypes; j++)
      if (number_of_type_[i] && number_of_type_[j] && list->ijskip[i][j])
        refuse("a later pair_coeff, which gives some pairs of its types to another style,",
               "give such types to one style, or use hybrid/overlay");
  const auto bonded = [this](int i, int k) {    // to atoms k bonds away
    const auto *n = atom->nspecial ? atom->nspecial[i] : nullptr;
    return !n || n[k - 1] > (k > 1 ? n[k - 2] : 0);
  };
  for (int k = 1; k < 4 && atom->molecular != Atom::ATOMIC; k++)
    if ((force->special_lj[k] != 1.0 || force->special_coul[k] != 1.0) &&
        any_of_ours([&](int i) { return bonded(i, k); }))
      refuse("special_bonds (or pair_modify special)", "use special_bonds lj/coul 1 1 1");
  hidden_ = 0;
  const auto ours_in = [this](int igroup) {
    return any_of_ours([&](int i) { return (atom->mask[i] & group->bitmask[igroup]) != 0; });
  };
  bool left_out = false;
  for (int k = 0; k < neighbor->nex_type; k++)
    left_out |= number_of_type_[neighbor->ex1_type[k]] && number_of_type_[neighbor->ex2_type[k]];
  for (int k = 0; k < neighbor->nex_mol; k++) left_out |= ours_in(neighbor->ex_mol_group[k]);
  for (int k = 0; k < neighbor->nex_group; k++) {
    // fixes gcmc and widom hide an atom by excluding its pairs with all others; their groups are
    // called FixGCMC:…, FixWidom:…
    const int one = neighbor->ex1_group[k], other = neighbor->ex2_group[k];
    if (other == 0 && utils::strmatch(group->names[one], "^Fix[A-Za-z]+:"))
      hidden_ |= group->bitmask[one];
    else
      left_out |= ours_in(one) && ours_in(other);
  }
  // Comm::bordergroup, set by comm_modify group, is protected
  struct Ghosts : Comm {
    static int group(Comm *comm) { return comm->*(&Ghosts::bordergroup); }
  };
  if (left_out) refuse("neigh_modify exclude");
  if (neighbor->includegroup) refuse("neigh_modify include");
  if (Ghosts::group(comm)) refuse("comm_modify group");
}

void PairQuorum::check_request() const
{
  const double needed = facts_.range_A + neighbor->skin;
  if (ghostneigh && comm->get_comm_cutoff() < needed - 1e-9)
    error->all(FLERR, "pair_style quorum: ghosts reach {} Angstrom, but {} needs {}; raise "
               "comm_modify cutoff", comm->get_comm_cutoff(), options_.file, needed);
  if (vflag_atom && !modify->get_compute_by_style("^heat/flux").empty() &&
      modify->get_compute_by_style("^centroid/stress/atom").empty())
    error->all(FLERR, "pair_style quorum: compute heat/flux with stress/atom is wrong for many-body "
               "energies; give it a compute centroid/stress/atom");
  if (!vflag_atom && !cvflag_atom) return;
  if (facts_.reads_positions)
    error->all(FLERR, "pair_style quorum: {} reads positions instead of distances, so that its "
               "virial cannot be told apart by atoms; leave out stress/atom", options_.file);
  if (!cvflag_atom) return;
  auto why = not_local();
  for (const auto &request : model_->info().requests)
    if (why.empty() && !request.full) why = options_.file + " lists every pair once";
  if (!why.empty())
    error->all(FLERR, "pair_style quorum: {}, so that no current of energy between atoms is known; "
               "leave out centroid/stress/atom", why);
}

// Sums the energies of the local atoms into totals_eV_, and returns them.
const std::vector<double> &PairQuorum::summed(const std::vector<double> &rows_eV)
{
  const size_t n_columns = totals_eV_.size();
  for (size_t first = 0; first < rows_eV.size(); first += n_columns)
    for (size_t m = 0; m < n_columns; m++) totals_eV_[m] += rows_eV[first + m];
  for (const double total : totals_eV_)
    if (!std::isfinite(total))
      throw std::runtime_error("its energy is not finite; atoms may be on top of each other");
  return rows_eV;
}

// Lets the model read LAMMPS's lists, takes forces and virials, and returns the energies.
const std::vector<double> &PairQuorum::evaluate_lists()
{
  const int *centers = layout_.atom.data();
  quorum::Tensor w{};
  const auto &rows_eV = summed(model_->forward_lists(
      {layout_.atom, numbers_, atom->x[0], list->numneigh, list->firstneigh, NEIGHMASK},
      [&](const quorum::EdgeBlock &block) {
        quorum::add_block(block, centers, unit_, atom->f[0], w);
        take_atom_virials(block, centers);
      }));
  quorum::need_finite(w);
  take_virial(w);
  return rows_eV;
}

// Lets the model find the neighbours, and takes forces, virial and total energy. Returns the energies
// of all local atoms if they are wanted.
std::vector<double> PairQuorum::evaluate_atoms(bool with_rows)
{
  const auto results = model_->forward_atoms({atom->nlocal, numbers_, atom->x[0], neighbor->ago > 0});
  double *forces = atom->f[0];
  for (size_t k = 0; k < 3 * numbers_.size(); k++) forces[k] += unit_ * results.forces_eV_A[k];
  quorum::Tensor w{};
  for (size_t k = 0; k < w.size(); k++) w[k] = unit_ * results.virial_eV[k];
  take_virial(w);
  totals_eV_ = results.totals_eV;
  const double sum_eV = std::accumulate(totals_eV_.begin(), totals_eV_.end(), 0.0);
  if (eflag_global) eng_vdwl += unit_ * sum_eV / n_members_;
  if (!with_rows) return {};
  layout_.atom.resize(size_t(atom->nlocal));
  std::iota(layout_.atom.begin(), layout_.atom.end(), 0);
  return model_->last_rows_eV();
}

void PairQuorum::compute(int eflag, int vflag)
{
  if (!is_ready_) error->all(FLERR, "pair_style quorum: {}", NOT_READY);
  ev_init(eflag, vflag);
  check_neighbours();
  check_request();
  unit_ = energy_unit_ * scale();
  if (int(spread_.size()) < atom->nmax) spread_.resize(atom->nmax);
  // the same in every step, so that rounding does not depend on which steps have output
  auto input = model_->reads_lists() && !fold_ && !deviation_ ? Input::LISTS : Input::EDGES;
  if (model_->info().reads_atoms && !fold_ && !deviation_ && !vflag_atom && !cvflag_atom)
    input = Input::ATOMS;
  find_numbers();
  if (input != Input::ATOMS) build_layout(input == Input::LISTS);

  // models refuse systems without atoms: an empty rank only takes part in what all ranks do
  const int n_centers = input == Input::ATOMS ? atom->nlocal : layout_.cluster.n_centers;
  const bool empty = n_centers == 0 && !model_->info().whole_system;
  const std::string who = "pair_style quorum: " + options_.file + ": ";
  const bool perturbed = is_perturbed();
  const bool deviation = !perturbed && deviation_ && deviation_->is_due(update->ntimestep);
  const bool is_look_due = !perturbed && lookout_ && lookout_->is_due() && unit_ != 0.0;
  std::vector<double> fetched_eV;
  const std::vector<double> *rows_eV = &fetched_eV;
  totals_eV_.assign(facts_.n_columns, 0.0);
  quorum::Drive drive = {std::vector<double>(n_members_, 1.0 / n_members_)};
  const bool has_baseline = model_->info().has_baseline;
  model_->allow_turns(are_turns_allowed());
  // every call of `together` makes the ranks wait for each other: one is enough without a baseline
  together([&] {
    if (empty) return;
    if (input == Input::ATOMS)
      fetched_eV = evaluate_atoms(eflag_atom || is_look_due || !modify->get_fix_by_style("^pair$").empty());
    else if (input == Input::LISTS)
      rows_eV = &evaluate_lists();
    else {
      rows_eV = &summed(model_->forward(layout_.cluster, true));
      if (!has_baseline) take_gradient(model_->gradient(drive.cotangents, deviation));
    }
  }, who);
  model_->allow_turns(false);
  if (has_baseline) {
    // the mixing depends on energies of the whole system: those of all ranks
    auto totals = totals_eV_;
    MPI_Allreduce(MPI_IN_PLACE, totals.data(), int(totals.size()), MPI_DOUBLE, MPI_SUM, world);
    drive = quorum::weighted_baseline(totals, model_->info().sigma_eV);
    together([&] { if (!empty) take_gradient(model_->gradient(drive.cotangents, deviation)); }, who);
  }
  if (input != Input::ATOMS || !fetched_eV.empty())
    take_rows(*rows_eV, drive, input != Input::ATOMS, !perturbed);
  double coulomb_energy = charges_ ? charges_->add(*this, numbers_, scale()) : 0.0;
  if (perturbed) return;
  // fix numdiff ends with the atoms of the step again, after fix quorum/charges has had its turn
  if (!charges_ || modify->get_fix_by_style("^numdiff").empty()) kspace_energy_ = 0.0;
  if (comm->me == 0) coulomb_energy += kspace_energy_;
  for (int m = 0; m < nextra; m++) pvector[m] = unit_ * totals_eV_[m] + coulomb_energy;
  if (deviation) write_deviation();
  if (model_->info().has_remainders) add_remainders(input, empty);
  check_rounding(*rows_eV);
  displacements_.follow();
  if (is_look_due) lookout_->look(current_list(), numbers_, spread_, std::abs(unit_));
  if (model_->info().whole_system && ++n_evaluated_ == 5 && comm->me == 0)
    utils::logmesg(lmp, "  {} takes {:.3g} ms per step\n", options_.file, 1e3 * model_->info().seconds);
}

// Refuses Monte Carlo moves if the energies are too coarse for them. It looks in the first step of a
// run, as thermostats know their target only then.
void PairQuorum::check_rounding(const std::vector<double> &rows_eV)
{
  if (update->whichflag != 1 || update->setupflag) return;
  if (std::exchange(rounding_step_, update->firststep) == update->firststep) return;
  const Fix *moves = nullptr;
  double kelvin = 300.0;    // without a thermostat
  for (auto *fix : modify->get_fix_list()) {
    for (const char *style : {"quorum/swap", "atom/swap", "mol/swap", "sgcmc", "hmc"})
      if (std::strcmp(fix->style, style) == 0) moves = fix;
    int dimension = -1;
    const auto *target = static_cast<double *>(fix->extract("t_target", dimension));
    if (target && dimension == 0 && *target > 1e-9 && *target < 1e9) kelvin = *target;
  }
  if (!moves) return;
  const size_t n_columns = size_t(facts_.n_columns);
  double sums[] = {quorum::sum_rounding_eV2(rows_eV, n_columns), double(rows_eV.size() / n_columns)};
  MPI_Allreduce(MPI_IN_PLACE, sums, 2, MPI_DOUBLE, MPI_SUM, world);
  const double noise_eV = std::sqrt(2 * sums[0] * std::min(1.0, quorum::ATOMS_OF_SWAP / sums[1]));
  const double noise_kT = noise_eV * std::abs(unit_) / (force->boltz * kelvin);
  if (noise_kT > quorum::MOST_ROUNDING_KT)
    error->all(FLERR, "pair_style quorum: {}: single precision rounds differences of the energy by {:.2g} "
               "eV ({:.2g} kT; limit {}), which spoils fix {}; add `dtype float64`, or take the energies of "
               "free atoms out of the model", options_.file, noise_eV, noise_kT, quorum::MOST_ROUNDING_KT,
               moves->style);
}

// True if a compute calls the style with a strained cell or another factor, after the forces of the
// step. The members and the spread then stay those of the step, as LAMMPS's own energy does.
bool PairQuorum::is_perturbed() const
{
  for (const auto *compute : modify->get_compute_list())
    if (compute->invoked_vector == update->ntimestep)
      for (const char *style : {"born/matrix", "fep", "fep/ta"})
        if (std::strcmp(compute->style, style) == 0) return true;
  return false;
}

// True if a compute pair may read the members at this step. Monte Carlo fixes, for one, ask for the
// energy at many other steps. A minimisation does not know its last step in advance.
bool PairQuorum::are_members_due() const
{
  if (!eflag_global) return false;
  const char *spared = input->variable->retrieve("quorum_no_members");
  if (spared && std::strcmp(spared, "no") != 0) return false;
  const auto step = update->ntimestep;
  bool is_certain = update->whichflag != 1 || update->setupflag || step == update->laststep ||
      step == output->next;
  // a rejected move may return to this state at a later step
  for (const auto *fix : modify->get_fix_by_style("^hmc")) is_certain |= step % fix->nevery == 0;
  for (auto *compute : modify->get_compute_by_style("^pair$"))
    if (is_certain || compute->matchstep(step)) return true;
  return false;
}

// True if the driver of `quorum phases` has promised that it does not read the energy of this step.
bool PairQuorum::are_turns_allowed() const
{
  if (!model_->info().whole_system || update->whichflag != 1 || update->setupflag) return false;
  const char *steps = input->variable->retrieve("quorum_in_turns");
  return steps && (std::strcmp(steps, "all") == 0 || update->ntimestep != update->laststep);
}

// Completes the members' energies where they are due. At other steps they are not numbers.
void PairQuorum::add_remainders(Input input, bool empty)
{
  std::vector<double> remainders_eV(size_t(n_members_), 0.0);
  if (!are_members_due())
    remainders_eV.assign(size_t(n_members_), std::nan(""));
  else
    together([&] {
      if (empty) return;
      if (input == Input::LISTS) build_layout(false);
      remainders_eV =
          input == Input::ATOMS ? model_->last_remainders_eV() : model_->remainders_eV(layout_.cluster);
    }, "pair_style quorum: " + options_.file + ": ");
  for (int m = 0; m < nextra; m++) pvector[m] += unit_ * remainders_eV[size_t(m)];
}

// It may be called several times in a step, by rRESPA.
void PairQuorum::take_kspace_energy()
{
  if (!charges_ || !is_ready_) return;
  const double energy = charges_->kspace_energy(scale());
  for (int m = 0; m < nextra && comm->me == 0; m++) pvector[m] += energy - kspace_energy_;
  kspace_energy_ = energy;
}

// One backward pass per member; forces are whole after the ghosts' part has gone home.
void PairQuorum::write_deviation()
{
  const size_t n_local = size_t(atom->nlocal);
  std::vector<bool> counts(n_local);
  for (size_t i = 0; i < n_local; i++) counts[i] = number_of_type_[atom->type[i]] != 0;
  deviation_->begin(3 * n_local);
  for (int m = 0; m < n_members_; m++) {
    member_forces_.assign(3 * (n_local + atom->nghost), 0.0);
    quorum::Tensor virial{};
    const auto backward = [&] {
      if (layout_.cluster.n_centers == 0 && !model_->info().whole_system) return;
      std::vector<double> cotangents(facts_.n_columns, 0.0);
      cotangents[m] = 1.0;
      const auto &gradient = model_->gradient(cotangents, m + 1 < n_members_);
      virial = quorum::add_forces(layout_, gradient, unit_, member_forces_.data());
    };
    together(backward, "pair_style quorum: " + options_.file + ": ");
    comm->reverse_comm(this);
    deviation_->add_member(member_forces_.data(), virial);
  }
  deviation_->write(update->ntimestep, counts, world);
}

int PairQuorum::pack_reverse_comm(int n, int first, double *buffer)
{
  std::copy_n(member_forces_.begin() + 3 * size_t(first), 3 * size_t(n), buffer);
  return 3 * n;
}

void PairQuorum::unpack_reverse_comm(int n, int *list, double *buffer)
{
  for (int k = 0; k < n; k++)
    for (int d = 0; d < 3; d++) member_forces_[3 * size_t(list[k]) + d] += *buffer++;
}

// True if a local atom on this rank has changed its element since the last evaluation.
bool PairQuorum::has_other_elements() const
{
  for (size_t i = 0; i < std::min(numbers_.size(), size_t(atom->nlocal)); i++)
    if (numbers_[i] != number_of_type_[atom->type[i]]) return true;
  return false;
}

double PairQuorum::compute_atomic_energy(int i, NeighList *neighbours)
{
  if (!is_ready_) error->one(FLERR, "pair_style quorum: {}", NOT_READY);
  const auto why = not_local();
  if (!why.empty())
    error->one(FLERR, "pair_style quorum: {}, so that trial moves need the energy of the whole "
               "system; leave out atomic/energy yes", why);
  const double needed = 2.0 * facts_.cutoff_A + neighbor->skin;
  if (comm->get_comm_cutoff() < needed - 1e-9)
    error->one(FLERR, "pair_style quorum: ghosts reach {} Angstrom, but the neighbours of an atom's "
               "neighbours are up to {} away; raise comm_modify cutoff", comm->get_comm_cutoff(),
               needed);
  try {
    return energy_unit_ * scale() *
        atom_energies_.energy_eV(i, {*atom, *neighbours, number_of_type_}, *model_, facts_);
  } catch (const std::runtime_error &failure) {
    error->one(FLERR, "pair_style quorum: {}: {}", options_.file, failure.what());
  }
  return 0.0;
}

// "scale" is for fix adapt and compute fep, which set i <= j. kspace asks for "cut_coul" before it
// sums the charges, and before init_style(): so the atoms get their charges here.
void *PairQuorum::extract(const char *name, int &dimension)
{
  if (std::strcmp(name, "cut_coul") == 0 && allocated) {
    if (force->kspace) take_elements();
    dimension = 0;
    return charges_ ? &charges_->cutoff_A : nullptr;
  }
  if (std::strcmp(name, "quorum_remote_s") == 0 && model_) {
    dimension = 0;
    const auto problem = quorum::problem_of([&] { remote_s_ = model_->measure_remote_s(); });
    return problem.empty() ? &remote_s_ : nullptr;
  }
  // instances whose model waits for a GPU, and which share no state, may run in threads
  if (std::strcmp(name, "quorum_may_overlap") == 0 && model_) {
    dimension = 0;
    const bool waits = model_->info().reads_atoms || model_->info().is_shared;
    const bool is_alone = force->pair == this && !force->kspace && !uses_torch_module_;
    may_overlap_ = waits && is_alone;
    return &may_overlap_;
  }
  if (std::strcmp(name, "quorum_has_alarm") == 0 && model_) {
    dimension = 0;
    has_alarm_ = lookout_ != nullptr;
    return &has_alarm_;
  }
  dimension = 2;
  return std::strcmp(name, "scale") == 0 ? scale_ : nullptr;
}

double PairQuorum::scale() const
{
  double factor = 1.0;
  bool first = true;
  for (int i = 1; i <= atom->ntypes; i++)
    for (int j = i; j <= atom->ntypes; j++) {
      if (!number_of_type_[i] || !number_of_type_[j]) continue;
      if (!first && scale_[i][j] != factor)
        error->all(FLERR, "pair_style quorum: scale: {} for some atom types and {} for others; a "
                   "many-body energy has one factor: use * *", factor, scale_[i][j]);
      factor = scale_[i][j];
      first = false;
    }
  return factor;
}

void PairQuorum::add_tally_callback(Compute *compute)
{
  error->all(FLERR, "pair_style quorum: compute {} needs forces between pairs of atoms, which a "
             "many-body energy does not have; leave it out", compute->style);
}

void *PairQuorum::extract_peratom(const char *name, int &ncol)
{
  if (std::strcmp(name, "spread") != 0) return nullptr;
  if (model_ && n_members_ < 2)
    error->all(FLERR, "pair_style quorum: fix pair: {} gives no members, and so no spread; leave "
               "out the fix, or `members off`", options_.file);
  if (!is_driven_by_mean())
    error->all(FLERR, "pair_style quorum: fix pair: the spread needs all members in every step; leave "
               "out the fix, or driven_by");
  ncol = 0;
  const auto size = size_t(std::max(atom->nmax, 1));
  if (spread_.size() < size) spread_.resize(size);
  return spread_.data();
}
