// libquorum_pair.so: pair_style quorum, the fixes for swaps and biases, and what plugin.cpp opens of
// them. One unit, because reading headers takes most of the time.

#include "pair/charges.cpp"
#include "pair/displacements.cpp"
#include "pair/fix_hmc_members.cpp"
#include "pair/fix_sgcmc_members.cpp"
#include "pair/lookout.cpp"
#include "pair/pair_quorum.cpp"
#include "pair/pair_setup.cpp"

#include "swap/fix_swap.cpp"
#include "swap/fix_swap_learned.cpp"
#include "swap/fix_swap_setup.cpp"
#include "swap/local_energies.cpp"
#include "swap/swap_chain.cpp"

#include "bias/fix_bias.cpp"

#include "common/libraries.h"
#include "common/places.h"
#include "lammps.h"
#include "pair/copies.h"

extern "C" void *quorum_create_pair(void *lammps, quorum::Places places)
{
  quorum::places = places;
  auto *lmp = static_cast<LAMMPS *>(lammps);
  quorum::warn_of_copies(*lmp->error);
  // torch exports its own BLAS, and crashes with a part of another
  const auto library = std::string(places.libraries) + "libquorum_torch.so";
  void *handle = quorum::open_library(library, quorum::has_blas());
  void *symbol = handle ? dlsym(handle, "quorum_open_model") : nullptr;
  if (!symbol) {
    const char *why = dlerror();
    lmp->error->all(FLERR, "pair_style quorum: its torch part cannot be opened ({}); run `quorum "
                    "lammps build --force`", why ? why : "unknown reason");
  }
  // LAMMPS takes what it gets for a Pair, or a Fix
  return static_cast<Pair *>(new PairQuorum(lmp, reinterpret_cast<PairQuorum::Opener>(symbol)));
}

extern "C" void *quorum_create_fix(void *lammps, quorum::Places places, int narg, char **arg)
{
  quorum::places = places;
  auto *lmp = static_cast<LAMMPS *>(lammps);
  const std::string style = arg[2];
  if (style == "quorum/swap") return static_cast<Fix *>(new FixSwap(lmp, narg, arg));
  if (style == "quorum/seeds") return static_cast<Fix *>(new FixSeeds(lmp, narg, arg));
  if (style == "quorum/charges") return static_cast<Fix *>(new FixCharges(lmp, narg, arg));
  if (style == "quorum/hmc") return static_cast<Fix *>(new FixHmcMembers(lmp, narg, arg));
  if (style == "quorum/moves") return static_cast<Fix *>(new FixSgcmcMembers(lmp, narg, arg));
  return static_cast<Fix *>(new FixBias(lmp, narg, arg));
}
