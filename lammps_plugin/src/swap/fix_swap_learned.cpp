// Learned chains of fix quorum/swap: the atoms and energies of LAMMPS for learned/sampler.h.

#include "swap/fix_swap.h"

#include "comm.h"
#include "update.h"

using namespace LAMMPS_NS;

// Begins to learn if each trial evaluates the whole system, and the run is long enough.
void FixSwap::learn_by_default(const quorum::System &system)
{
  const double n_learning = quorum::learned::count_usual_learning(double(chain_.sites.atom.size()));
  const int64_t n_steps = std::max<int64_t>(n_planned_steps_, update->laststep - update->ntimestep);
  if (double(n_steps / nevery) * n_trials_ < quorum::learned::LEAST_RUN * n_learning) return;
  may_learn_ = false;
  if (chain_.move != quorum::SwapChain::CANONICAL_SWAP || !chain_.pair_weights.empty()) return;
  energies_->set_atoms(system);
  if (energies_->scope() != quorum::LocalEnergies::Scope::WHOLE) return;
  n_default_learning_ = n_learning;
  learned_.emplace(int(types_.size()), atom->ntypes, n_learning);
  const auto n_calls = update->ntimestep / nevery + int64_t(std::ceil(n_learning / n_trials_));
  if (comm->me == 0)
    utils::logmesg(lmp, "  fix quorum/swap: chains are learned until step {}; `learn 0` keeps plain swaps\n",
                   n_calls * nevery);
}

void FixSwap::run_learned(const quorum::System &system, double kT)
{
  auto &sites = chain_.sites;
  quorum::learned::Engine engine;
  engine.positions_A = system.positions_A;
  engine.box = system.box;
  engine.sites = sites.atom;
  engine.kT_eV = kT / pair_->energy_unit();
  engine.seed = quorum::learned::Random{chain_.seed, chain_.world, uint64_t(chain_.n_before)}.word();
  // Every rank repeats the work of the surrogate. Up to four ranks make the same chains.
  const double repeats = std::max(1.0, energies_->n_ranks() / 4.0);
  engine.surrogate_cost = repeats * (energies_->info().is_kernel ? 1.0 : quorum::learned::BESIDE_OTHERS);
  std::vector<int> kind_of_type(size_t(atom->ntypes) + 1, -1);
  int n_kinds = 0;
  for (const int type : types_) kind_of_type[size_t(type)] = n_kinds++;
  for (size_t type = 1; type < kind_of_type.size(); type++)
    if (kind_of_type[type] < 0) kind_of_type[type] = n_kinds++;
  for (const int type : type_) engine.kinds.push_back(kind_of_type[size_t(type)]);

  const auto update_species = [&] {
    for (size_t s = 0; s < sites.atom.size(); s++) sites.species[s] = engine.kinds[size_t(sites.atom[s])];
  };
  engine.run_plain = [&](int n_trials) {
    update_species();
    if (cheaper_) cheaper_->set_atoms(energies_->system());
    const double work = chain_.run(n_trials, kT, *energies_);
    for (size_t s = 0; s < sites.atom.size(); s++) engine.kinds[size_t(sites.atom[s])] = sites.species[s];
    return work;
  };
  engine.evaluate = [&](const std::vector<int> &places, const std::vector<int> &atoms, double &work) {
    return pair_->scale() * energies_->propose(places, atoms, work);
  };
  engine.conclude = [&](bool is_accepted, const std::vector<int> &swaps) {
    if (is_accepted) energies_->accept_proposal();
    for (size_t k = 0; k < swaps.size(); k += 2) chain_.count_swap(swaps[k], swaps[k + 1], is_accepted);
  };
  learned_->run(engine);
  update_species();
}

// Logs the move in use: at the first trials, and whenever it changes.
void FixSwap::log_move()
{
  const auto move = learned_->describe();
  if (std::exchange(logged_move_, move) != move && comm->me == 0)
    utils::logmesg(lmp, "  fix quorum/swap: {}\n", move);
}
