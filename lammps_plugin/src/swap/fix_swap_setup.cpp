// fix quorum/swap before a run: its arguments, checks of the system, and the models.

#include "swap/fix_swap.h"

#include "comm.h"
#include "error.h"
#include "force.h"
#include "modify.h"
#include "common/elements.h"
#include "common/styles.h"
#include "universe.h"
#include "update.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <set>

using namespace LAMMPS_NS;

FixSwap::FixSwap(LAMMPS *lmp, int narg, char **arg) : Fix(lmp, narg, arg)
{
  if (narg < 7)
    error->all(FLERR, "fix quorum/swap: {} arguments; expected fix ID group quorum/swap Nevery "
               "Ntrials seed T and keywords", narg - 3);
  nevery = int(read_whole("Nevery", arg[3], 1, MAXSMALLINT));
  n_trials_ = int(read_whole("Ntrials", arg[4], 1, MAXSMALLINT));
  chain_.seed = uint64_t(read_whole("seed", arg[5], 0, int64_t(1) << 53));
  chain_.world = uint64_t(universe->iworld);
  read_temperature(arg[6]);
  read_types(narg - 7, arg + 7);
  read_keywords(narg - 7, arg + 7);

  force_reneighbor = 1;
  next_reneighbor = -1;
  restart_global = 1;
  vector_flag = array_flag = 1;
  global_freq = 1;
  extvector = extarray = 0;
  size_vector = 7 + (n_probed_ ? 3 : 2) * int(types_.size());
  size_array_rows = int(chain_.pairs.size());
  size_array_cols = 4;
}

// --- arguments ------------------------------------------------------------------------------------

double FixSwap::read_number(const std::string &keyword, const char *word)
{
  if (!utils::is_double(word))
    error->all(FLERR, "fix quorum/swap: {}: got {}; expected a number", keyword, word);
  return utils::numeric(FLERR, word, false, lmp);
}

int64_t FixSwap::read_whole(const std::string &what, const char *word, int64_t least, int64_t most)
{
  const double n = read_number(what, word);
  if (n < double(least) || n > double(most) || n != std::floor(n))
    error->all(FLERR, "fix quorum/swap: {}: got {}; expected a whole number of at least {}", what,
               word, least);
  return int64_t(n);
}

void FixSwap::read_temperature(const std::string &word)
{
  temperature_variable_.clear();
  fixed_temperature_K_ = 0.0;
  if (word == "NULL") return;    // keyword temperature
  if (utils::strmatch(word, "^v_"))
    temperature_variable_ = word.substr(2);
  else if (fixed_temperature_K_ = read_number("T", word.c_str()); !(fixed_temperature_K_ > 0.0))
    error->all(FLERR, "fix quorum/swap: T: got {}; expected a number of K above 0, v_name of an "
               "equal-style variable, or NULL with keyword temperature", word);
}

// True if a word names an atom type, by number or by label. A keyword is never a label.
bool FixSwap::is_type(const std::string &word) const
{
  static const std::set<std::string> keywords = {
      "types", "pairs", "neighbors", "region", "sgc", "vcsgc", "estimate", "temperature",
      "velocities", "check", "batch", "learn", "rates"};
  return utils::is_integer(word) || (atom->labelmapflag && !keywords.count(word));
}

// LAMMPS ends the run if there is no such label.
int FixSwap::read_type(const std::string &word)
{
  const std::unique_ptr<char[]> number(utils::expand_type(FLERR, word, Atom::ATOM, lmp));
  return utils::inumeric(FLERR, number ? number.get() : word, false, lmp);
}

// Reads keyword types. It comes first, as pairs and concentrations refer to the types that take part.
void FixSwap::read_types(int narg, char **arg)
{
  for (int t = 1; t <= atom->ntypes; t++) types_.push_back(t);
  for (int k = 0; k < narg; k++) {
    if (std::strcmp(arg[k], "types") != 0) continue;
    types_.clear();
    if (k + 1 < narg && !is_type(arg[k + 1]))
      error->all(FLERR, "fix quorum/swap: types: got {}; expected numbers of types, or labels that "
                 "labelmap has defined", arg[k + 1]);
    while (k + 1 < narg && is_type(arg[k + 1])) {
      const int type = read_type(arg[++k]);
      if (type < 1 || type > atom->ntypes ||
          std::find(types_.begin(), types_.end(), type) != types_.end())
        error->all(FLERR, "fix quorum/swap: types: got {}; expected different types from 1 to {}",
                   arg[k], atom->ntypes);
      types_.push_back(type);
    }
  }
  chain_.set_species(int(types_.size()));
}

void FixSwap::read_learning(const char *word)
{
  const auto n_steps = read_whole("learn", word, 0, MAXSMALLINT);
  may_learn_ = false;
  learned_.reset();
  if (n_steps > 0) learned_.emplace(int(types_.size()), atom->ntypes, double(n_steps / nevery) * n_trials_);
}

// read_pairs and read_per_type return the number of words that they took.
int FixSwap::read_pairs(int narg, char **arg)
{
  const auto species_of = [&](const char *word) {
    const int type = is_type(word) ? read_type(word) : 0;
    const auto place = std::find(types_.begin(), types_.end(), type);
    if (place == types_.end())
      error->all(FLERR, "fix quorum/swap: pairs: got {}; expected an atom type that takes part",
                 word);
    return int(place - types_.begin());
  };
  auto &weights = chain_.pair_weights;
  weights.assign(chain_.pairs.size(), 0.0);
  int k = 0;
  for (; k + 2 < narg && is_type(arg[k]); k += 3) {
    const int a = species_of(arg[k]), b = species_of(arg[k + 1]);
    const double weight = read_number("pairs", arg[k + 2]);
    if (a == b || weight < 0.0)
      error->all(FLERR, "fix quorum/swap: pairs: got {} {} {}; expected two types and a weight that "
                 "is not negative", arg[k], arg[k + 1], arg[k + 2]);
    weights[size_t(chain_.pair_index(a, b))] = weight;
  }
  if (std::all_of(weights.begin(), weights.end(), [](double w) { return w == 0.0; }))
    error->all(FLERR, "fix quorum/swap: pairs: expected two types and a weight above 0, once or more");
  return k;
}

int FixSwap::read_per_type(const std::string &keyword, int narg, char **arg,
                           std::vector<double> &values)
{
  if (narg < atom->ntypes)
    error->all(FLERR, "fix quorum/swap: {}: {} values for {} atom types; expected one per type",
               keyword, narg, atom->ntypes);
  std::vector<double> all;
  for (int t = 0; t < atom->ntypes; t++) all.push_back(read_number(keyword, arg[t]));
  values.clear();
  for (const int t : types_) values.push_back(all[size_t(t - 1)]);
  chain_.move = quorum::SwapChain::FLIP;
  return atom->ntypes;
}

void FixSwap::read_keywords(int narg, char **arg)
{
  for (int k = 0; k < narg;) {
    const std::string key = arg[k++];
    const int n_words = narg - k;
    char **words = arg + k;
    if (n_words < 1) error->all(FLERR, "fix quorum/swap: keyword {} has no value", key);
    const std::string value = words[0];
    int taken = 1;
    if (key == "types")
      while (taken < n_words && is_type(words[taken])) taken++;
    else if (key == "pairs")
      taken = read_pairs(n_words, words);
    else if (key == "sgc")
      taken = read_per_type(key, n_words, words, chain_.mu);
    else if (key == "vcsgc") {
      chain_.kappa = read_number(key, words[0]);
      taken = 1 + read_per_type(key, n_words - 1, words + 1, chain_.target);
    } else if (key == "neighbors")
      neighbour_cutoff_A_ = read_number(key, words[0]);
    else if (key == "region")
      region_ = value;
    else if (key == "estimate")
      estimate_ = value;
    else if (key == "temperature")
      thermostat_ = value;
    else if (key == "velocities" && (value == "rescale" || value == "keep"))
      rescale_ = value == "rescale";
    else if (key == "velocities")
      error->all(FLERR, "fix quorum/swap: velocities: got {}; expected rescale or keep", value);
    else if (key == "learn")
      read_learning(words[0]);
    else if (key == "rates")
      n_probed_ = int(read_whole(key, words[0], 1, MAXSMALLINT));
    else if (key == "check")
      check_every_ = read_whole(key, words[0], 1, MAXSMALLINT);
    else if (key == "batch")
      chain_.batch = value == "auto" ? 0 : int(read_whole(key, words[0], 1, MAXSMALLINT));
    else
      error->all(FLERR, "fix quorum/swap: unknown keyword {}; expected types, pairs, neighbors, region, "
                 "sgc, vcsgc, rates, learn, estimate, temperature, velocities, check or batch", key);
    k += taken;
  }
  check_rules();
  if (neighbour_cutoff_A_ > 0.0) chain_.move = quorum::SwapChain::NEIGHBOR_SWAP;
}

void FixSwap::refuse(bool holds, const char *why)
{
  if (holds) error->all(FLERR, "fix quorum/swap: {}", why);
}

void FixSwap::check_rules()
{
  const bool flips = chain_.move == quorum::SwapChain::FLIP, pairs = !chain_.pair_weights.empty();
  const bool near = neighbour_cutoff_A_ != 0.0;
  const bool number = fixed_temperature_K_ > 0.0 || !temperature_variable_.empty();
  refuse(types_.size() < 2,
         "types: one type has nothing to be exchanged with; expected two or more");
  refuse(flips && (pairs || near),
         "pairs and neighbors are for exchanges of atoms; leave them out with sgc and vcsgc");
  refuse(learned_ && (flips || pairs || near),
         "learn: chains exchange any two atoms; leave it out with pairs, neighbors, sgc and vcsgc");
  refuse(n_probed_ && (!flips || types_.size() != 2),
         "rates: are those of changes between two types; give sgc or vcsgc with two types, or leave it out");
  refuse(pairs && near, "pairs and neighbors choose the atoms in different ways; leave out one");
  refuse(neighbour_cutoff_A_ < 0.0, "neighbors: expected a distance above 0");
  refuse(number != thermostat_.empty(),
         "temperature: expected either T, or NULL in its place and keyword temperature");
  refuse(chain_.kappa < 0.0, "vcsgc: kappa: expected an energy that is not negative");
  refuse(chain_.kappa > 0.0 && !region_.empty(), "vcsgc: atoms that enter or leave a region change its "
         "concentrations; give a group in place of the region");
  const auto &target = chain_.target;
  const double sum = std::accumulate(target.begin(), target.end(), 0.0);
  if (!target.empty() && std::abs(sum - 1.0) > 1e-6)
    error->all(FLERR, "fix quorum/swap: vcsgc: the concentrations of the types that take part add up "
               "to {}; expected 1", sum);
}

int FixSwap::modify_param(int narg, char **arg)
{
  const std::string key = arg[0];
  if (key != "T" && key != "steps") return 0;
  if (narg < 2) error->all(FLERR, "fix_modify of fix quorum/swap: {} has no value", key);
  if (key == "steps") {
    n_planned_steps_ = read_whole(key, arg[1], 0, int64_t(1) << 53);
    return 2;
  }
  read_temperature(arg[1]);
  thermostat_.clear();
  check_rules();
  return 2;
}

// --- before every run -----------------------------------------------------------------------------

void FixSwap::init()
{
  next_reneighbor = (update->ntimestep / nevery + 1) * nevery;
  pair_ = dynamic_cast<PairQuorum *>(force->pair);
  if (!pair_)
    error->all(FLERR, "fix quorum/swap: the energies of trials are those of pair_style quorum alone, "
               "but pair_style is {}; use fix atom/swap, or pair_style quorum",
               force->pair ? force->pair_style : "none");
  check_system();
  open_model();
  temperature_K();
  check_types();
}

// Refuses systems in which more than the types would have to change, or which have other energies.
void FixSwap::check_system()
{
  int rigid = 0;
  for (const auto *fix : modify->get_fix_list())
    for (int i = 0; fix->rigid_flag && i < atom->nlocal; i++)
      if ((atom->mask[i] & fix->groupbit) && (atom->mask[i] & groupbit)) rigid = 1;
  MPI_Allreduce(MPI_IN_PLACE, &rigid, 1, MPI_INT, MPI_MAX, world);
  const auto uses = [&](const char *style) { return !modify->get_fix_by_style(style).empty(); };
  refuse(rigid,
         "rigid bodies keep their masses while types change; leave their atoms out of the group");
  refuse(uses("^hmc"), "fix hmc would decide about accepted trials again; use a thermostat");
  refuse(uses("^pimd") || uses("^alchemy"), "partitions that hold the same atoms would give them "
         "different types; leave out one of the two fixes");
  refuse(pair_->has_charges(), "trials leave out the long range of the charges of the model; use fix "
         "atom/swap");
  refuse(force->kspace, "trials leave out the long-range energy of kspace_style; remove it");
  refuse(atom->molecular != Atom::ATOMIC,
         "molecules keep their bonds while types change; use atom_style atomic");
  refuse(atom->rmass_flag,
         "atoms have masses of their own; use an atom style with a mass per type");
  refuse(atom->q_flag, "charges of atoms would not follow their types; use atom_style atomic");
  refuse(utils::strmatch(update->integrate_style, "^respa"),
         "forces of short time steps would be those of other types; use run_style verlet");
  refuse(!atom->tag_enable, "atoms have no IDs; use atom_modify id yes");
}

void FixSwap::check_types()
{
  std::vector<int> count(size_t(atom->ntypes) + 1, 0);
  for (int i = 0; i < atom->nlocal; i++)
    if (atom->mask[i] & groupbit) count[size_t(atom->type[i])] = 1;
  MPI_Allreduce(MPI_IN_PLACE, count.data(), int(count.size()), MPI_INT, MPI_MAX, world);
  int n_species = 0;
  for (const int t : types_) n_species += count[size_t(t)];
  if (chain_.move != quorum::SwapChain::FLIP && n_species < 2)
    error->all(FLERR, "fix quorum/swap: the atoms of the group are of {} type{} that take part; "
               "exchanges need two", n_species, n_species == 1 ? "" : "s");
  // other Monte Carlo fixes do not know the energy of vcsgc, and so must keep the concentrations
  for (auto *fix : modify->get_fix_list()) {
    const auto *other = dynamic_cast<FixSwap *>(fix);
    const bool inserts = utils::strmatch(fix->style, "gcmc$");    // sgcmc, too
    if (chain_.kappa == 0.0 || fix == this || !(inserts || utils::strmatch(fix->style, "swap$")))
      continue;
    if (other && std::find_first_of(types_.begin(), types_.end(), other->types_.begin(),
                                    other->types_.end()) == types_.end()) continue;
    int moves[] = {0, 0};    // atoms outside of the group, and in it
    for (int i = 0; i < atom->nlocal; i++)
      if (atom->mask[i] & fix->groupbit) moves[(atom->mask[i] & groupbit) != 0] = 1;
    MPI_Allreduce(MPI_IN_PLACE, moves, 2, MPI_INT, MPI_MAX, world);
    if (moves[1] && (moves[0] || inserts || (other && other->chain_.move == quorum::SwapChain::FLIP)))
      error->all(FLERR, "fix quorum/swap: vcsgc: fix {} changes the composition of the group too; let "
                 "it exchange atoms of this group alone", fix->id);
  }
}

// Sets up the energies of trials, from the current model of the pair style and the cheaper one.
void FixSwap::open_model()
{
  logged_scope_.reset();
  const auto team_of = [this](const std::string &file) {
    auto team = quorum::team_of(world);
    team.fail = [this, file](const std::string &problem) {
      const auto first = quorum::first_problem(world, problem);
      error->all(FLERR, "fix quorum/swap: {}: {}", file, first);
    };
    return team;
  };
  auto team = team_of(pair_->file());
  auto &model = pair_->model();
  if (model.info().whole_system) {
    team.n_ranks = 1;    // only the first rank evaluates
    team.sum = [sum = team.sum, everyone = world](std::vector<double> &values) {
      quorum::wait_asleep(everyone);
      sum(values);
    };
  }
  energies_ = std::make_unique<quorum::LocalEnergies>(model, pair_->facts(), team, evaluated_);
  if (!estimate_.empty()) {
    if (!cheaper_model_) cheaper_model_ = pair_->open_another(estimate_, cheaper_facts_);
    const auto &known = cheaper_model_->info().atomic_numbers;
    std::vector<int> numbers;
    for (int t = 1; t <= atom->ntypes; t++) numbers.push_back(pair_->atomic_number(t));
    for (const int z : numbers)
      if (z && !std::count(known.begin(), known.end(), z))
        error->all(FLERR, "fix quorum/swap: estimate: {} does not know {}; give a model of all "
                   "elements", estimate_, quorum::symbol(z));
    cheaper_model_->use_elements(numbers);
    cheaper_ = std::make_unique<quorum::LocalEnergies>(*cheaper_model_, cheaper_facts_,
                                                      team_of(estimate_), estimated_);
    chain_.cheaper = cheaper_.get();
  }
  chain_.numbers.clear();
  for (const int t : types_) chain_.numbers.push_back(pair_->atomic_number(t));
}

// Logs which atoms a trial evaluates: at the first trials, and whenever it changes.
void FixSwap::log_scope()
{
  const auto scope = energies_->scope();
  if (logged_scope_ == scope) return;
  logged_scope_ = scope;
  if (comm->me != 0) return;
  using Scope = quorum::LocalEnergies::Scope;
  const auto &file = pair_->file();
  if (scope == Scope::ENVIRONMENTS)
    utils::logmesg(lmp, "  fix quorum/swap: trials take the energies of the atoms around their sites\n");
  else if (scope == Scope::REGION)
    utils::logmesg(lmp, "  fix quorum/swap: trials take the energies of the region around their sites, "
                   "because {} needs more than the neighbours of an atom\n", file);
  else if (const auto &info = energies_->info(); info.whole_system)
    utils::logmesg(lmp, "  fix quorum/swap: every trial takes the energy of the whole system, up to {:.3g} "
                   "ms in Python\n", 1e3 * info.seconds);
  else
    utils::logmesg(lmp, "  fix quorum/swap: every trial takes the energy of the whole system, because "
                   "{} needs more of it than the neighbours of an atom, and half of it or more\n", file);
}
