// Energies of the members under fix hmc.

#include "pair/fix_hmc_members.h"

#include "force.h"
#include "modify.h"

using namespace LAMMPS_NS;

void FixHmcMembers::renew(Modify &modify)
{
  if (modify.get_fix_by_id(ID)) modify.delete_fix(ID);
  if (!modify.get_fix_by_style("^hmc").empty()) modify.add_fix(ID + std::string(" all quorum/hmc"));
}

// The numbers of accepted and of rejected moves.
std::array<double, 2> FixHmcMembers::count_moves() const
{
  std::array<double, 2> n_moves = {};
  for (auto *fix : modify->get_fix_by_style("^hmc")) {
    n_moves[0] += fix->compute_vector(0);
    n_moves[1] += fix->compute_vector(1) - fix->compute_vector(0);
  }
  return n_moves;
}

void FixHmcMembers::setup(int)
{
  n_moves_ = count_moves();
  save();
}

void FixHmcMembers::save()
{
  saved_.clear();
  for (auto *pair : quorum_styles(*force))
    saved_.push_back({pair, pair->eng_vdwl, pair->eng_coul,
                      std::vector<double>(pair->pvector, pair->pvector + pair->nextra)});
  if (force->pair) saved_total_ = force->pair->eng_vdwl;
}

void FixHmcMembers::restore()
{
  for (const auto &[pair, short_range, coulomb, members] : saved_) {
    std::copy(members.begin(), members.end(), pair->pvector);
    if (pair == force->pair) continue;
    pair->eng_vdwl = short_range;
    pair->eng_coul = coulomb;
  }
}

void FixHmcMembers::end_of_step()
{
  const auto n_moves = count_moves();
  if (n_moves[1] > n_moves_[1]) {
    for (auto &energies : saved_)
      if (force->pair->eng_vdwl != saved_total_)    // it has returned to a state that is not known
        std::fill(energies.members.begin(), energies.members.end(), std::nan(""));
    restore();
  } else if (n_moves[0] > n_moves_[0])
    save();
  n_moves_ = n_moves;
}
