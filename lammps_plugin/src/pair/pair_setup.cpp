// pair_style quorum before a run: settings, the model, and what is asked of LAMMPS.

#include "pair/pair_quorum.h"

#include "comm.h"
#include "common/elements.h"
#include "common/places.h"
#include "compute.h"
#include "error.h"
#include "fix.h"
#include "force.h"
#include "memory.h"
#include "pair/fix_hmc_members.h"
#include "pair/fix_sgcmc_members.h"
#include "pair/loaded_models.h"
#include "pair/model_file.h"
#include "pair/python_model.h"
#include "modify.h"
#include "neighbor.h"
#include "platform.h"
#include "universe.h"
#include "update.h"

#include <utility>

using namespace LAMMPS_NS;

static constexpr double LEAST_GHOSTS_A = 1e-3;    // see init_ghosts()

// The number of this rank on its machine, as the launcher tells it. It picks the GPU.
static int local_rank(int fallback)
{
  for (const char *name : {"MPI_LOCALRANKID", "OMPI_COMM_WORLD_LOCAL_RANK",
                           "MV2_COMM_WORLD_LOCAL_RANK", "PMI_LOCAL_RANK", "PALS_LOCAL_RANKID",
                           "SLURM_LOCALID"})
    if (const char *value = std::getenv(name)) return std::atoi(value);
  return fallback;
}

// Finds a model file as LAMMPS finds potentials, or else a model of the package by its name.
static std::string find_model(const std::string &name)
{
  const auto found = utils::get_potential_file_path(name);
  if (!found.empty()) return found;
  const auto shipped = quorum::places.data + ("/" + name + ".pt");
  if (name.find('/') == std::string::npos && platform::file_is_readable(shipped)) return shipped;
  return name;
}

void PairQuorum::settings(int narg, char **arg)
{
  if (narg < 1)
    error->all(FLERR, "pair_style quorum: no model; expected pair_style quorum model.pt");
  const std::string units = update->unit_style;
  if (units == "metal")
    energy_unit_ = 1.0;
  else if (units == "real")
    energy_unit_ = 1.0 / 0.0433641153087705;    // CODATA 2018, as in quorum_md.units
  else
    error->all(FLERR, "pair_style quorum: units {} do not fit a model of eV and Angstrom; use units "
               "metal or real", units);

  options_ = quorum::Options();
  options_.file = find_model(arg[0]);
  options_.local_rank = local_rank(universe->me);
  options_.cache = quorum::find_cache_folder();
  deviation_.reset();
  outside_ = "warn";
  driven_by_ = "mean";
  coulomb_cutoff_A_ = 0.0;
  for (int k = 1; k < narg; k += 2) {
    const std::string key = arg[k];
    const bool two = key == "deviation";
    if (k + (two ? 2 : 1) >= narg)
      error->all(FLERR, two ? "pair_style quorum: keyword deviation needs an interval and a file"
                            : "pair_style quorum: keyword {} has no value", key);
    const std::string value = arg[k + 1];
    if (key == "device")
      options_.device = value;
    else if (key == "dtype")
      options_.dtype = value;
    else if (key == "extensions")
      options_.extensions = value;
    else if (key == "kernel") {
      if (value != "on" && value != "off" && value != "auto")
        error->all(FLERR, "pair_style quorum: keyword kernel: got {}; expected on, off or auto",
                   value);
      options_.kernel = value;
    } else if (key == "outside") {
      if (value != "warn" && value != "stop" && value != "ignore")
        error->all(FLERR, "pair_style quorum: keyword outside: got {}; expected warn, stop or ignore",
                   value);
      outside_ = value;
    } else if (key == "driven_by") {
      if (value != "mean" && !utils::strmatch(value, "^[0-9]+$"))
        error->all(FLERR, "pair_style quorum: keyword driven_by: got {}; expected mean, or a member "
                   "counted from 0", value);
      driven_by_ = value;
    } else if (key == "coulomb") {
      coulomb_cutoff_A_ = utils::is_double(value) ? utils::numeric(FLERR, value, false, lmp) : 0.0;
      if (!(coulomb_cutoff_A_ > 0.0 && coulomb_cutoff_A_ <= 500.0))
        error->all(FLERR, "pair_style quorum: keyword coulomb: got {}; expected a cutoff of up to "
                   "500 Angstrom", value);
    } else if (key == "members")
      options_.members = utils::logical(FLERR, value, false, lmp) == 1;
    else if (two) {
      const int n = utils::is_integer(value) ? utils::inumeric(FLERR, value, false, lmp) : 0;
      if (n < 1)
        error->all(FLERR, "pair_style quorum: keyword deviation: got {} for the interval; expected a "
                   "number of steps, then a file", value);
      deviation_ = std::make_unique<quorum::Deviation>(n, arg[++k + 1]);
    } else
      error->all(FLERR, "pair_style quorum: unknown keyword {}; expected device, dtype, kernel, "
                 "members, driven_by, outside, coulomb, extensions or deviation", key);
  }
  if (deviation_ && !is_driven_by_mean())
    error->all(FLERR, "pair_style quorum: keyword deviation needs the forces of all members; leave "
               "out it or driven_by");
  // LAMMPS keeps the coefficients of a style that is given again. So the model is opened with these
  // settings by pair_coeff, or else by the next run.
  close_model();
}

void PairQuorum::close_model()
{
  model_.reset();
  if (comm && comm->cutghostuser == LEAST_GHOSTS_A) comm->cutghostuser = 0.0;
  is_ready_ = false;
}

// True for models that Python runs: a Python file, files of MACE, several files, or a pattern.
static bool is_for_python(const std::string &file)
{
  return utils::strmatch(file, "\\.py$") || utils::strmatch(file, "\\.model$") ||
      (!platform::file_is_readable(file) && file.find_first_of(" *?") != std::string::npos);
}

// True for a metatomic file that goes to the process which serves a GPU for all simulations of a job.
// The built-in potential has a kernel of its own, and a box on several ranks fills a GPU by itself.
static bool is_for_batches(const quorum::Options &options, int n_ranks)
{
  const char *batches = std::getenv("QUORUM_BATCHES");
  const bool is_wanted = options.device != "cpu" || (batches && std::strcmp(batches, "on") == 0);
  return is_wanted && std::getenv("QUORUM_JOB") && n_ranks == 1 && options.kernel != "on" &&
      platform::file_is_readable(options.file) && !quorum::has_built_in_code(options.file);
}

// Logs the GPU of each rank.
void PairQuorum::log_gpus()
{
  const auto &gpu = model_->info().gpu;
  if (options_.device == "cpu" || model_->info().whole_system) return;
  char host[MPI_MAX_PROCESSOR_NAME + 1] = {};
  int length = 0;
  MPI_Get_processor_name(host, &length);
  const char *visible = std::getenv("CUDA_VISIBLE_DEVICES");
  auto own = fmt::format("rank {} on {} uses {}", universe->me, host, gpu);
  if (visible) own += fmt::format(" of CUDA_VISIBLE_DEVICES={}", visible);
  constexpr int WIDTH = 400;
  own.resize(WIDTH - 1);
  std::string all(size_t(comm->nprocs) * WIDTH, '\0');
  MPI_Gather(own.c_str(), WIDTH, MPI_CHAR, all.data(), WIDTH, MPI_CHAR, 0, world);
  for (int rank = 0; rank < comm->nprocs && comm->me == 0; rank++)
    utils::logmesg(lmp, "  quorum: {}\n", all.c_str() + rank * WIDTH);
}

// Opens a metatomic file and returns its SHA-256.
std::string PairQuorum::open_file(const quorum::Options &options,
                                  std::shared_ptr<quorum::Evaluator> &model,
                                  quorum::ModelFacts &facts, const std::string &who)
{
  std::string sha256;
  together([&] {
    if (!platform::file_is_readable(options.file))
      throw std::runtime_error(options.file + ": no such model file" +
                               quorum::hint_of_letters(options.file) +
                               "; give the path of a metatomic .pt file");
    sha256 = quorum::recall_sha256(options.file);
  }, who);
  auto first = sha256;
  MPI_Bcast(first.data(), int(first.size()), MPI_CHAR, 0, world);
  together([&] {    // as from a disk of its own
    char host[MPI_MAX_PROCESSOR_NAME + 1] = {};
    int length = 0;
    MPI_Get_processor_name(host, &length);
    if (sha256 != first)
      throw std::runtime_error(options.file + ": rank " + std::to_string(comm->me) + " on " +
                               host + " reads another file than rank 0; copy one to all machines, "
                               "or give a path that they share");
  }, who);
  const bool shipped = options.file.rfind(quorum::places.data + std::string("/"), 0) == 0;
  if (comm->me == 0 && !shipped && quorum::is_first_use(sha256))
    std::fprintf(stderr, "%s is a program: it can run any code with your permissions; open files of "
                 "people you trust (this is said at the first use of a file)\n", options.file.c_str());
  const auto open = [&] {
    std::string problem;
    quorum::MeasuredModel opened;
    opened.evaluator.reset(opener_(options, problem));
    if (!opened.evaluator) throw std::runtime_error(problem);
    try {
      opened.facts = quorum::measure(*opened.evaluator);
    } catch (const std::exception &failure) {
      throw std::runtime_error(options.file + ": " + failure.what());
    }
    return opened;
  };
  together([&] {
    const auto opened = quorum::open_once(quorum::key_of(sha256, options), open);
    model = {opened, opened->evaluator.get()};
    facts = opened->facts;
  }, who);
  // ranks must not differ in what they do next
  MPI_Bcast(&facts, sizeof(facts), MPI_BYTE, 0, world);
  return sha256;
}

std::shared_ptr<quorum::Evaluator> PairQuorum::open_another(const std::string &name,
                                                            quorum::ModelFacts &facts)
{
  quorum::Options options;
  options.file = find_model(name);
  std::shared_ptr<quorum::Evaluator> model;
  open_file(options, model, facts, "fix quorum/swap: estimate: ");
  uses_torch_module_ |= !model->info().is_kernel;
  return model;
}

// Opens the model and says its SHA-256.
void PairQuorum::load()
{
  static int n_opened = 0;
  model_number_ = ++n_opened;
  close_model();
  int in_python = is_for_python(options_.file);    // as rank 0 sees it
  MPI_Bcast(&in_python, 1, MPI_INT, 0, world);
  in_python = in_python || !is_driven_by_mean() || is_for_batches(options_, comm->nprocs);
  if (in_python) {
    together([&] {
      const auto model = std::make_shared<quorum::PythonModel>(options_, driven_by_, world);
      if (!model->files_line().empty()) utils::logmesg(lmp, "  {}\n", model->files_line());
      model_ = model;
    });
    facts_ = quorum::ModelFacts();
    facts_.n_columns = model_->n_columns();
    facts_.range_A = std::numeric_limits<double>::infinity();
    n_evaluated_ = 0;
  }
  const auto sha256 = in_python ? model_->info().sha256 : open_file(options_, model_, facts_);
  const auto &info = model_->info();
  n_members_ = facts_.n_columns - (info.has_baseline ? 1 : 0);
  fold_ = facts_.range_A > facts_.cutoff_A + 1e-6 || !facts_.local_lists_suffice;

  if (comm->me == 0)
    // indented, and no command first: logs are read again, by people and by programs
    utils::logmesg(lmp, "  {} (SHA-256 {}) runs in {}\n", options_.file, sha256, info.evaluator);
  log_gpus();
  if (!info.warning.empty()) error->warning(FLERR, "pair_style quorum: {}", info.warning);
  if (comm->me == 0 && !info.member_scale.empty())
    utils::logmesg(lmp, "  quorum: a member whose deviation is scaled by {}\n", info.member_scale);
  const char *kind = info.has_remainders ? "from all weights" : "models or heads";
  if (comm->me == 0 && n_members_ > 1)
    utils::logmesg(lmp, "  quorum: kind of members: {}\n",
                   is_driven_by_mean() ? kind : "models, of which one drives");

  lookout_.reset();
  if (info.built_in_cutoff_A > 0.0 && outside_ != "ignore")
    lookout_ = std::make_unique<Lookout>(lmp, info, outside_ == "stop");
  else if (outside_ == "stop")
    error->all(FLERR, "pair_style quorum: keyword outside: {} has no alarm, which is for files of the "
               "built-in potential; leave it out", options_.file);

  charges_.reset();
  if (!info.charges_e.empty())
    charges_ = std::make_unique<Charges>(lmp, info, options_.file, coulomb_cutoff_A_);
  else if (coulomb_cutoff_A_ > 0.0)
    error->all(FLERR, "pair_style quorum: keyword coulomb: {} leaves no charges to LAMMPS; leave it "
               "out", options_.file);

  atom_energies_.forget();
  nextra = options_.members ? n_members_ : 0;
  // as long as the longest that a compute pair reads, which may be older than this model
  int n_read = nextra;
  for (const auto *compute : modify->get_compute_by_style("^pair$"))
    if (compute->vector_flag) n_read = std::max(n_read, compute->size_vector);
  member_energies_.assign(size_t(n_read), std::nan(""));
  pvector = member_energies_.data();

  if (std::isfinite(facts_.range_A) && facts_.range_A > info.declared_range_A + 1e-6 &&
      comm->me == 0)
    error->warning(FLERR, "{} declares an interaction range of {} Angstrom, but atoms up to {} "
                   "Angstrom away were seen to matter; {} is used", options_.file,
                   info.declared_range_A, facts_.range_A, facts_.range_A);
}

// Ends the run if the model does not know the element.
int PairQuorum::known_number(const std::string &element) const
{
  const auto &known = model_->info().atomic_numbers;
  const int number = quorum::atomic_number(element);
  if (number == 0 || std::find(known.begin(), known.end(), number) == known.end()) {
    std::string list;
    for (const int z : known) list += " " + quorum::symbol(z);
    if (known.size() + 1 >= quorum::SYMBOLS.size()) list = " all elements";
    error->all(FLERR, "pair_style quorum: element {} is not in {} (it knows{}); correct pair_coeff",
               element, options_.file, list);
  }
  return number;
}

void PairQuorum::coeff(int narg, char **arg)
{
  const int n = atom->ntypes + 1;
  if (!allocated) {
    memory->create(setflag, n, n, "pair:setflag");
    memory->create(cutsq, n, n, "pair:cutsq");
    memory->create(cutghost, n, n, "pair:cutghost");
    memory->create(scale_, n, n, "pair:scale");
    std::fill_n(setflag[0], n * n, 0);
    allocated = 1;
  }
  if (narg != n + 1 || std::strcmp(arg[0], "*") != 0 || std::strcmp(arg[1], "*") != 0)
    error->all(FLERR, "pair_style quorum: pair_coeff has {} elements for {} atom types; expected "
               "pair_coeff * * and one element (or NULL) per type", std::max(narg - 2, 0),
               atom->ntypes);
  load();

  std::vector<int> numbers(size_t(n), 0);
  for (int t = 1; t < n; t++)
    if (std::strcmp(arg[t + 1], "NULL") != 0) numbers[size_t(t)] = known_number(arg[t + 1]);
  number_of_type_ = numbers;
  model_->use_elements(numbers);
  for (int i = 0; i < n; i++)
    for (int j = 0; j < n; j++) {
      setflag[i][j] = i && j && i <= j && number_of_type_[i] && number_of_type_[j];
      scale_[i][j] = 1.0;
    }
}

// An order of elements that contradicts the masses of the data file gives energies of another alloy.
void PairQuorum::check_masses() const
{
  if (!atom->mass) return;
  std::vector<int> numbers = number_of_type_;
  std::vector<double> masses(numbers.size(), 0.0);
  for (size_t t = 1; t < numbers.size(); t++)
    if (atom->mass_setflag[t])
      masses[t] = atom->mass[t];
    else
      numbers[t] = 0;
  const auto others = quorum::elements_of_masses(numbers, masses);
  if (others.empty()) return;
  std::string named, meant;
  for (size_t t = 1; t < numbers.size(); t++) {
    const int here = number_of_type_[t];
    named += " " + (here ? quorum::symbol(here) : "NULL");
    meant += " " + (others[t] ? quorum::symbol(others[t]) : here ? quorum::symbol(here) : "NULL");
  }
  error->all(FLERR, "pair_style quorum: pair_coeff names the elements{}, but the masses of the atom "
             "types are those of{}; correct the order in pair_coeff, or the masses", named, meant);
}

// compute pair always reads as many members as there were when it was defined. In a hybrid it may
// read another style: it reads this one if it finds the infinity that is put into pvector.
void PairQuorum::check_computes()
{
  if (member_energies_.empty()) return;
  for (auto *compute : modify->get_compute_by_style("^pair$")) {
    if (!compute->vector_flag || compute->size_vector == nextra) continue;
    const double energy = std::exchange(pvector[0], std::numeric_limits<double>::infinity());
    const auto step = std::exchange(update->eflag_global, update->ntimestep);
    compute->init();
    compute->compute_vector();
    compute->invoked_vector = -1;    // the value that it has read is not a result
    update->eflag_global = step;
    pvector[0] = energy;
    if (std::isinf(compute->vector[0]))
      error->all(FLERR, "pair_style quorum: compute {} is for {} members, but {} gives {}; define "
                 "the compute again after pair_coeff", compute->id, compute->size_vector,
                 options_.file, nextra);
  }
}

// fix pair reads the spread once in a step. A run may start in the step in which the last one
// ended, with another potential: the fix would keep the old spread. So it reads one now, as if in a
// step that never comes, and again in the run. Hybrids are left out: their other styles may have no
// values yet.
void PairQuorum::renew_fixes()
{
  const auto step = update->ntimestep;
  for (auto *fix : modify->get_fix_by_style("^pair$")) {
    if (force->pair != this || step % fix->nevery != 0) continue;
    update->ntimestep = -fix->nevery;
    fix->init();
    fix->post_force(0);
  }
  update->ntimestep = step;
}

// Opens the model if pair_coeff has not, and gives the atoms the charges of their elements.
void PairQuorum::take_elements()
{
  // a caller may have gone on after the charges were refused
  if (!model_ || (!model_->info().charges_e.empty() && !charges_)) load();
  for (const int number : number_of_type_)
    if (number) known_number(quorum::symbol(number));
  if (charges_) charges_->assign(number_of_type_);
}

void PairQuorum::init_charges()
{
  const bool has_fix = modify->get_fix_by_id(FixCharges::ID);
  if (charges_) charges_->check_run(this);
  if (charges_ && !has_fix) modify->add_fix(FixCharges::ID + std::string(" all quorum/charges"));
  if (!charges_ && has_fix && force->pair == this) modify->delete_fix(FixCharges::ID);
}

// Models in Python need no ghosts, but without any LAMMPS warns of wrong forces. A cutoff of the style
// would also make it build lists, and sort the atoms.
void PairQuorum::init_ghosts()
{
  for (const auto *part : parts_of_pair(*force)) {
    const auto *ours = dynamic_cast<const PairQuorum *>(part);
    if (!ours || !ours->model_ || ours->facts_.cutoff_A > 0.0) return;
  }
  comm->cutghostuser = std::max(comm->cutghostuser, LEAST_GHOSTS_A);
}

// False if a GPU finds the neighbours, so that only the alarm reads a list of LAMMPS now and then.
// Those lists would take longer than the model.
bool PairQuorum::needs_lists_always() const
{
  for (const auto *compute : modify->get_compute_list())
    if (compute->pressatomflag) return true;
  return !model_->info().reads_atoms || force->pair != this || charges_ || deviation_ || fold_;
}

void PairQuorum::init_style()
{
  if (!force->newton_pair)
    error->all(FLERR, "pair_style quorum: needs newton pair on; remove `newton off` and `-sf gpu`, "
               "or with KOKKOS add `-pk kokkos newton on neigh half`");
  take_elements();
  model_->use_elements(number_of_type_);
  check_masses();
  init_charges();
  init_ghosts();
  FixHmcMembers::renew(*modify);
  FixSgcmcMembers::renew(*modify);
  check_computes();
  renew_fixes();
  const bool alone = comm->nprocs == 1;
  if (deviation_ && (!options_.members || n_members_ < 2))
    error->all(FLERR, "pair_style quorum: keyword deviation: {} has no members to compare; leave "
               "it out, or use a committee (without `members off`)", options_.file);
  if (deviation_)
    together([&] {
      if (comm->me != 0) return;
      const bool metal = energy_unit_ == 1.0;
      deviation_->open(update->ntimestep, n_members_,
                       metal ? "forces in eV/Angstrom, virial in eV per atom"
                             : "forces in kcal/mol/Angstrom, virial in kcal/mol per atom");
    });
  if (!modify->get_fix_by_style("^sgcmc").empty()) {
    // trial moves ask for the energies of neighbours, which may be ghosts
    const auto why = not_local();
    if (why.empty())
      comm->cutghostuser = std::max(comm->cutghostuser, 2.0 * facts_.cutoff_A + neighbor->skin);
    else if (!alone)
      error->all(FLERR, "pair_style quorum: {}, so that fix sgcmc runs on one MPI rank only, without "
                 "atomic/energy yes", why);
  }
  int flags = NeighConst::REQ_FULL;
  ghostneigh = 0;
  if (fold_) {
    if (!atom->tag_enable)
      error->all(FLERR, "pair_style quorum: {} needs atom IDs; use atom_modify id yes",
                 options_.file);
    if (!alone && !model_->info().whole_system) {
      if (!std::isfinite(facts_.range_A))
        error->all(FLERR, "pair_style quorum: no limit was found to the range of {}; run it on one "
                   "MPI rank", options_.file);
      if (comm->mode != Comm::SINGLE)
        error->all(FLERR, "pair_style quorum: {} needs one ghost cutoff for all atoms; use "
                   "comm_modify mode single", options_.file);
      // ghosts out to the range, and the neighbours of ghosts
      comm->cutghostuser = std::max(comm->cutghostuser, facts_.range_A + neighbor->skin);
      flags |= NeighConst::REQ_GHOST;
      ghostneigh = 1;
    }
  }
  if (!needs_lists_always()) flags |= NeighConst::REQ_OCCASIONAL;
  neighbor->add_request(this, flags);
  is_ready_ = true;
}

double PairQuorum::init_one(int i, int j)
{
  if (!setflag[i][j] && !setflag[j][i])
    error->all(FLERR, "pair_style quorum: atom types {} and {} have no elements; give one per type "
               "in pair_coeff, or NULL with pair_style hybrid", i, j);
  cutghost[i][j] = cutghost[j][i] = facts_.cutoff_A;
  return charges_ ? charges_->cutoff_A : facts_.cutoff_A;
}
