// fix quorum/hmc: after a rejected move, fix hmc restores the atoms and the energy, but not the
// vector of a pair style. This internal fix restores the energies of the members.

#pragma once

#include "fix.h"
#include "pair/pair_quorum.h"

namespace LAMMPS_NS {

class FixHmcMembers : public Fix {
 public:
  static constexpr char ID[] = "quorum_hmc";
  using Fix::Fix;
  // Makes this fix the last one if there is a fix hmc, and otherwise removes it.
  static void renew(Modify &modify);
  int setmask() override { return FixConst::END_OF_STEP; }
  void setup(int) override;
  // fix hmc calls this in every fix when it rejects, and so before fix ave/time reads the members
  void pre_exchange() override { restore(); }
  void end_of_step() override;

 private:
  struct Energies {
    PairQuorum *pair;
    double short_range, coulomb;    // fix hmc restores those of a hybrid, but not of its parts
    std::vector<double> members;
  };
  void save();
  void restore();
  std::array<double, 2> count_moves() const;

  std::vector<Energies> saved_;          // of the last accepted state, on this rank
  double saved_total_ = 0.0;             // short-range energy of all pair styles in that state
  std::array<double, 2> n_moves_ = {};    // accepted and rejected, until the last step
};

}    // namespace LAMMPS_NS
