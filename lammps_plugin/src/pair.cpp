// libquorum_pair.so: pair_style quorum, the fixes for swaps and biases, and what plugin.cpp opens of
// them. One unit, because reading headers takes most of the time.

#include "pair/lookout.cpp"
#include "pair/pair_quorum.cpp"
#include "pair/pair_setup.cpp"

#include "swap/fix_swap.cpp"
#include "swap/fix_swap_setup.cpp"
#include "swap/local_energies.cpp"
#include "swap/swap_chain.cpp"

#include "bias/fix_bias.cpp"

#include "lammps.h"

#include <dlfcn.h>

extern "C" void *quorum_create_pair(void *lammps, const char *folder)
{
  auto *lmp = static_cast<LAMMPS *>(lammps);
  const auto library = std::string(folder) + "libquorum_torch.so";
  void *handle = dlopen(library.c_str(), RTLD_NOW | RTLD_LOCAL);
  void *symbol = handle ? dlsym(handle, "quorum_open_model") : nullptr;
  if (!symbol) {
    const char *why = dlerror();
    lmp->error->all(FLERR, "pair_style quorum: its torch part cannot be opened ({}); run `quorum "
                    "lammps build --force`", why ? why : "unknown reason");
  }
  // LAMMPS takes what it gets for a Pair, or a Fix
  return static_cast<Pair *>(new PairQuorum(lmp, reinterpret_cast<PairQuorum::Opener>(symbol)));
}

extern "C" void *quorum_create_fix(void *lammps, int narg, char **arg)
{
  auto *lmp = static_cast<LAMMPS *>(lammps);
  const std::string style = arg[2];
  if (style == "quorum/swap") return static_cast<Fix *>(new FixSwap(lmp, narg, arg));
  if (style == "quorum/seeds") return static_cast<Fix *>(new FixSeeds(lmp, narg, arg));
  return static_cast<Fix *>(new FixBias(lmp, narg, arg));
}
