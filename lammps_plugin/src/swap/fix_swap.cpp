// fix quorum/swap during a run.

#include "swap/fix_swap.h"

#include "comm.h"
#include "error.h"
#include "force.h"
#include "input.h"
#include "modify.h"
#include "region.h"
#include "common/styles.h"
#include "update.h"
#include "variable.h"

#include <algorithm>
#include <cmath>
#include <utility>

using namespace LAMMPS_NS;

// Target temperature of a thermostat; nullptr for other fixes.
static const double *target_of(Fix *fix)
{
  int dimension = -1;
  const auto *target = fix ? static_cast<double *>(fix->extract("t_target", dimension)) : nullptr;
  return dimension == 0 ? target : nullptr;
}

double FixSwap::temperature_K()
{
  double temperature = fixed_temperature_K_;
  if (!temperature_variable_.empty()) {
    const int v = input->variable->find(temperature_variable_.c_str());
    if (v < 0 || !input->variable->equalstyle(v))
      error->all(FLERR, "fix quorum/swap: T: no equal-style variable {}", temperature_variable_);
    temperature = input->variable->compute_equal(v);
  }
  if (!thermostat_.empty()) {
    const auto *target = target_of(modify->get_fix_by_id(thermostat_));
    if (!target)
      error->all(FLERR, "fix quorum/swap: fix {} has no target temperature to follow", thermostat_);
    temperature = *target;
  }
  return temperature;
}

// Warns if a thermostat keeps another temperature than that of the trials. A target is meaningless in
// the first step if it follows a variable, if it is per atom, and for rigid bodies without thermostat.
void FixSwap::check_temperature()
{
  const auto is_sensible = [](double kelvin) { return kelvin > 1e-9 && kelvin < 1e9; };
  const double kelvin = last_temperature_K_;
  if (!is_sensible(kelvin))
    error->all(FLERR, "fix quorum/swap: temperature: got {}; expected a number of K above 0; if a "
               "thermostat follows a variable, give v_name as T", kelvin);
  if (warned_ || update->ntimestep < update->firststep + 2) return;
  for (auto *fix : modify->get_fix_list()) {
    const auto *target = target_of(fix);
    if (!target || fix->rigid_flag || !is_sensible(*target)) continue;
    if (std::abs(*target - kelvin) < 0.01 * kelvin) continue;
    warned_ = true;
    if (comm->me == 0)
      error->warning(FLERR, "fix quorum/swap: trials are at {:.6g} K, but fix {} keeps {:.6g} K: averages "
                     "are of neither; write NULL for T, and temperature {}", kelvin, fix->id, *target,
                     fix->id);
    return;
  }
}

// Gathers all atoms on all ranks, in the order of their IDs, and lists those that are sites.
quorum::System FixSwap::gather()
{
  auto *region = region_.empty() ? nullptr : domain->get_region_by_id(region_);
  if (!region && !region_.empty())
    error->all(FLERR, "fix quorum/swap: region: there is no region {}", region_);
  if (region) region->prematch();
  constexpr int N = 6;
  std::vector<double> own;
  own.reserve(size_t(atom->nlocal) * N);
  for (int i = 0; i < atom->nlocal; i++) {
    const double *x = atom->x[i];
    const auto species = std::find(types_.begin(), types_.end(), atom->type[i]);
    const bool eligible = species != types_.end() && (atom->mask[i] & groupbit) &&
        (!region || region->match(x[0], x[1], x[2]));
    own.insert(own.end(), {double(atom->tag[i]), double(atom->type[i]),
                           eligible ? double(species - types_.begin()) : -1.0, x[0], x[1], x[2]});
  }
  const auto all = quorum::in_order_of_ids(world, own, N, local_places_);
  quorum::System system;
  system.box = quorum::box_of(*domain);
  type_.clear();
  chain_.sites = quorum::Sites();
  for (size_t k = 0; k < all.size(); k += N) {
    const double *from = &all[k];
    if (from[2] >= 0.0) {
      chain_.sites.atom.push_back(int(type_.size()));
      chain_.sites.species.push_back(int(from[2]));
    }
    type_.push_back(int(from[1]));
    system.numbers.push_back(pair_->atomic_number(type_.back()));
    system.positions_A.insert(system.positions_A.end(), from + 3, from + N);
  }
  return system;
}

void FixSwap::find_neighbours(const quorum::System &system)
{
  auto &sites = chain_.sites;
  std::vector<int> site_of_atom(type_.size(), -1);
  for (size_t s = 0; s < sites.atom.size(); s++) site_of_atom[size_t(sites.atom[s])] = int(s);
  // slightly longer, to include a shell at exactly this distance, as in quorum_md.swaps
  const quorum::Cells cells(system.positions_A, system.box, neighbour_cutoff_A_ * (1.0 + 1e-9));
  std::vector<quorum::Near> near;
  sites.neighbours.resize(sites.atom.size());
  for (size_t s = 0; s < sites.atom.size(); s++) {
    cells.find(sites.atom[s], near);
    auto &list = sites.neighbours[s];
    for (const auto &other : near) {
      const int site = site_of_atom[size_t(other.atom)];
      if (site >= 0 && site != int(s)) list.push_back(site);
    }
    std::sort(list.begin(), list.end());
    list.erase(std::unique(list.begin(), list.end()), list.end());
  }
}

void FixSwap::write_types()
{
  std::vector<int> types = type_;
  const auto &sites = chain_.sites;
  for (size_t s = 0; s < sites.atom.size(); s++)
    types[size_t(sites.atom[s])] = types_[size_t(sites.species[s])];
  if (types == type_) return;
  type_ = types;
  for (int i = 0; i < atom->nlocal; i++) types[size_t(i)] = type_[size_t(local_places_[size_t(i)])];
  if (rescale_) rescale_velocities(types);
  std::copy_n(types.begin(), atom->nlocal, atom->type);
}

// Gives the velocities Maxwell's distribution of the new masses m', at the same kinetic energy.
//
// u = v sqrt(m) has one distribution for all atoms. Thermostats assume a total momentum of zero: u is
// orthogonal to s = sqrt(m / Σ m), and must be orthogonal to s' = sqrt(m' / Σ m') afterwards. So u is
// rotated in the plane of s and s', by the angle between them:
//   u' = u - (s + s') (s + s')·u / (1 + s·s') + 2 s' s·u.
// This keeps the distribution of a moving system too. Left out are atoms that no fix moves, axes along
// which an atom is held, and rigid bodies, which set their own velocities.
void FixSwap::rescale_velocities(const std::vector<int> &new_types)
{
  int moving = 0;
  for (const auto *fix : modify->get_fix_list())
    if (fix->time_integrate && !fix->rigid_flag) moving |= fix->groupbit;
  if (!moving) moving = 1;    // no integrator yet: take the group all
  const auto counts = [&](int i, int d) { return (atom->mask[i] & moving) && atom->v[i][d] != 0.0; };
  enum { OLD, NEW, BOTH, OLD_U, NEW_U, N };    // Σ m, Σ m', Σ sqrt(m m'), Σ sqrt(m) u, Σ sqrt(m') u
  double sums[3][N] = {};
  for (int i = 0; i < atom->nlocal; i++)
    for (int d = 0; d < 3; d++) {
      if (!counts(i, d)) continue;
      const double old_mass = atom->mass[atom->type[i]], new_mass = atom->mass[new_types[size_t(i)]];
      const double both = std::sqrt(old_mass * new_mass);
      sums[d][OLD] += old_mass;
      sums[d][NEW] += new_mass;
      sums[d][BOTH] += both;
      sums[d][OLD_U] += old_mass * atom->v[i][d];
      sums[d][NEW_U] += both * atom->v[i][d];
    }
  MPI_Allreduce(MPI_IN_PLACE, sums, 3 * N, MPI_DOUBLE, MPI_SUM, world);
  for (int d = 0; d < 3; d++) {
    if (sums[d][OLD] == 0.0) continue;
    const double old_norm = std::sqrt(sums[d][OLD]), new_norm = std::sqrt(sums[d][NEW]);
    const double along = sums[d][OLD_U] / old_norm;
    const double turn = (along + sums[d][NEW_U] / new_norm) /
        (1.0 + sums[d][BOTH] / (old_norm * new_norm));
    for (int i = 0; i < atom->nlocal; i++) {
      if (!counts(i, d)) continue;
      const double ratio =
          std::sqrt(atom->mass[atom->type[i]] / atom->mass[new_types[size_t(i)]]);
      atom->v[i][d] = ratio * atom->v[i][d] - turn * (ratio / old_norm + 1.0 / new_norm) +
          2.0 * along / new_norm;
    }
  }
}

// Checks, once for each model, that the trials start from the energies of the pair style.
void FixSwap::setup(int)
{
  const auto system = gather();    // sites are counted in the output before the first trials
  if (may_learn_) learn_by_default(system);
  const int model = pair_->model_number();
  if (std::exchange(compared_model_, model) == model) return;
  auto pair = pair_->totals_eV();
  MPI_Allreduce(MPI_IN_PLACE, pair.data(), int(pair.size()), MPI_DOUBLE, MPI_SUM, world);
  energies_->set_atoms(system);
  const auto &totals = energies_->totals_eV();
  const double rounding = energies_->info().single_precision ? 1e-5 : 1e-9;
  for (size_t c = 0; c < pair.size(); c++) {
    const double difference = std::abs(totals[c] - pair[c]);
    if (difference > rounding * (double(type_.size()) + 0.1 * std::abs(pair[c])) + 1e-6)
      error->all(FLERR, "fix quorum/swap: the energy that trials start from is {} eV off that of "
                 "pair_style quorum, so that one of them leaves out neighbours; look for what is "
                 "special in the script (neigh_modify include, comm_modify)", difference);
  }
}

void FixSwap::pre_exchange()
{
  if (update->ntimestep % nevery != 0) return;
  const auto *pair = dynamic_cast<const PairQuorum *>(force->pair);
  if (!pair || !pair->is_ready()) error->all(FLERR, "fix quorum/swap: {}", NOT_READY);
  next_reneighbor = update->ntimestep + nevery;
  last_temperature_K_ = temperature_K();
  check_temperature();
  const bool has_chains = learned_ && !learned_->is_plain();
  if (has_chains && !learned_->add_trials(n_trials_)) return;
  const auto system = gather();
  if (neighbour_cutoff_A_ > 0.0) find_neighbours(system);
  energies_->set_atoms(system);
  if (cheaper_) cheaper_->set_atoms(system);
  log_scope();
  const bool check = chain_.n_accepted >= next_check_;
  if (check) energies_->totals_eV();
  auto &n_trials = trials_of_seed();
  chain_.n_before = n_trials - chain_.n_trials;
  chain_.scale = pair_->energy_unit() * pair_->scale();
  if (has_chains)
    run_learned(system, force->boltz * last_temperature_K_);
  else
    chain_.run(n_trials_, force->boltz * last_temperature_K_, *energies_);
  if (learned_) log_move();
  if (n_probed_) rates_ = chain_.measure_rates(n_probed_, *energies_);
  n_trials = chain_.n_before + chain_.n_trials;
  write_types();
  if (!check) return;
  // compare the running totals with a full evaluation
  next_check_ = chain_.n_accepted + check_every_;
  const double drift = energies_->check();
  largest_drift_eV_ = std::max(largest_drift_eV_, drift);
  const double rounding = energies_->info().single_precision ? 1e-6 : 1e-9;
  if (drift > rounding * double(type_.size()) + 1e-6 && comm->me == 0)
    error->warning(FLERR, "fix quorum/swap: totals of energies that were added up trial by trial are "
                   "off by {} eV, more than rounding explains; the model may not be a function of "
                   "the neighbours of an atom", drift);
}

double FixSwap::compute_vector(int n)
{
  const double values[] = {double(chain_.n_trials), double(chain_.n_accepted), last_temperature_K_,
                           largest_drift_eV_, double(evaluated_.centers),
                           double(evaluated_.changes), double(chain_.n_known)};
  const int n_values = int(std::size(values));
  if (n < n_values) return values[n];
  const int n_types = int(types_.size());
  if (n >= n_values + 2 * n_types) return rates_[size_t(n - n_values - 2 * n_types)];
  if (n >= n_values + n_types) return double(chain_.count_changes(n - n_values - n_types));
  const auto &species = chain_.sites.species;
  return double(std::count(species.begin(), species.end(), n - n_values));
}

double FixSwap::compute_array(int row, int column)
{
  const auto &pair = chain_.pairs[size_t(row)];
  const double values[] = {double(types_[size_t(pair.first)]), double(types_[size_t(pair.second)]),
                           double(pair.attempts), double(pair.accepted)};
  return values[column];
}

// Calls visit for each number that restart files keep, in their order.
template <class Visit> void FixSwap::visit_state(const Visit &visit)
{
  const auto all = [&](auto &...values) { (visit(values), ...); };
  all(chain_.n_trials, chain_.n_accepted, chain_.n_known, next_check_, largest_drift_eV_,
      last_temperature_K_, evaluated_.centers, evaluated_.changes);
  for (auto &pair : chain_.pairs) all(pair.attempts, pair.accepted);
}

// Format 1 begins with the seed. Format 2, for keyword learn, has -2, the length of the learned state
// and that state before it. Format 3, for learning by default, has -3 and its trials before format 2.
void FixSwap::write_restart(FILE *file)
{
  if (comm->me != 0) return;
  std::vector<double> list = {double(chain_.seed), double(types_.size())};
  visit_state([&](auto value) { list.push_back(double(value)); });
  if (learned_) {
    const auto state = learned_->state();
    list.insert(list.begin(), state.begin(), state.end());
    list.insert(list.begin(), {-2.0, double(state.size())});
  }
  if (n_default_learning_ > 0.0) list.insert(list.begin(), {-3.0, n_default_learning_});
  const int bytes = int(list.size() * sizeof(double));
  fwrite(&bytes, sizeof(int), 1, file);
  fwrite(list.data(), sizeof(double), list.size(), file);
}

void FixSwap::restart(char *data)
{
  const auto *list = reinterpret_cast<const double *>(data);
  const bool may_learn = std::exchange(may_learn_, false);    // a chain continues as it began
  if (list[0] == -3.0) {
    if (may_learn && chain_.move == quorum::SwapChain::CANONICAL_SWAP && chain_.pair_weights.empty())
      learned_.emplace(int(types_.size()), atom->ntypes, n_default_learning_ = list[1]);
    list += 2;
  }
  if (list[0] == -2.0) {
    const std::vector<double> state(list + 2, list + 2 + size_t(list[1]));
    refuse(learned_ && !learned_->restore(state), "learn: the restart file has chains of other types, or "
           "of another version; give the fix the same arguments, or another ID to learn anew");
    list += 2 + state.size();
  }
  if (uint64_t(list[0]) != chain_.seed || size_t(list[1]) != types_.size())
    error->all(FLERR, "fix quorum/swap: the restart file continues seed {} with {} types, the fix has "
               "seed {} with {}; give it the same arguments, or another ID for a chain of its own",
               uint64_t(list[0]), int(list[1]), chain_.seed, types_.size());
  list += 2;
  visit_state([&](auto &value) { value = std::decay_t<decltype(value)>(*list++); });
  // the restart file may lack the counts of FixSeeds
  auto &n_trials = trials_of_seed();
  n_trials = std::max(n_trials, chain_.n_trials);
}

int64_t &FixSwap::trials_of_seed()
{
  auto *fix = modify->get_fix_by_id("quorum_seeds");
  if (!fix) fix = modify->add_fix("quorum_seeds all quorum/seeds");
  return dynamic_cast<FixSeeds &>(*fix).n_trials[chain_.seed];
}

void FixSeeds::write_restart(FILE *file)
{
  if (comm->me != 0) return;
  std::vector<int64_t> list = {int64_t(n_trials.size())};
  for (const auto &[seed, n] : n_trials) list.insert(list.end(), {int64_t(seed), n});
  const int bytes = int(list.size() * sizeof(int64_t));
  fwrite(&bytes, sizeof(int), 1, file);
  fwrite(list.data(), sizeof(int64_t), list.size(), file);
}

void FixSeeds::restart(char *data)
{
  const auto *list = reinterpret_cast<const int64_t *>(data);
  for (int64_t k = 0; k < list[0]; k++) n_trials[uint64_t(list[2 * k + 1])] = list[2 * k + 2];
}

void FixSwap::reset_target(double temperature_K)
{
  // with keyword temperature, the thermostat sets the target
  if (!thermostat_.empty()) return;
  fixed_temperature_K_ = temperature_K;
  temperature_variable_.clear();
}
