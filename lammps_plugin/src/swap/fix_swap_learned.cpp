// Keyword learn of fix quorum/swap: the atoms and energies of LAMMPS for learned/sampler.h.

#include "swap/fix_swap.h"

#include "comm.h"

using namespace LAMMPS_NS;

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
