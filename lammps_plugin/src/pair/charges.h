// The Coulomb energy of a model with a charge for each element, shared with LAMMPS's kspace_style.
//
// Two charges have the energy q q' φ(r), with the softened 1/r of quorum_md.models.ewald. kspace
// gives erf(g r)/r of it. The rest is added here; it has no pole, and is tabulated against r².

#pragma once

#include "fix.h"
#include "model/evaluator.h"
#include "pair.h"

namespace LAMMPS_NS {

class Charges : protected Pointers {
 public:
  // `cutoff_A` of the sum in real space; 0 for the default
  Charges(LAMMPS *lmp, const quorum::ModelInfo &info, const std::string &file, double cutoff_A);
  // Takes the atomic number of each type. If no atom has a charge yet, all get the model's.
  void assign(const std::vector<int> &number_of_type);
  // Refuses a run in which the Coulomb energy would not be that of the model.
  void check_run(const Pair *own) const;
  // Adds forces, energies and virials times `scale`, and returns the energy of the local atoms.
  // `numbers` are the atomic numbers of all atoms; 0 for those that the model does not see.
  double add(Pair &pair, const std::vector<int> &numbers, double scale);
  double kspace_energy(double scale) const;    // of all ranks, if its factor were `scale`

  double cutoff_A;

 private:
  [[noreturn]] void refuse(const std::string &text) const;
  [[noreturn]] void refuse_charges() const;
  double checked_total_e(const std::vector<int> &numbers) const;
  void check_step(double scale) const;
  double kspace_scale() const;
  bool is_in_scaled_hybrid() const;
  void tabulate(double g_per_A);

  std::string file_;
  double radius_A_;                             // within which 1/r is softened
  std::vector<double> of_number_, of_type_;     // charges by atomic number, and by atom type
  std::vector<int> number_of_type_;
  std::vector<std::array<double, 4>> table_;    // a cubic for each step of r²; the last one is 0
  double g_per_A_ = 0.0, table_cutoff_A_ = 0.0;
};

// Adds the energy of kspace_style, which follows the pair style in a step, to its members.
class FixCharges : public Fix {
 public:
  static constexpr char ID[] = "quorum_charges";
  using Fix::Fix;
  int setmask() override { return FixConst::PRE_REVERSE | FixConst::MIN_PRE_REVERSE; }
  void setup_pre_reverse(int eflag, int vflag) override { pre_reverse(eflag, vflag); }
  void min_pre_reverse(int eflag, int vflag) override { pre_reverse(eflag, vflag); }
  void pre_reverse(int eflag, int vflag) override;
};

}    // namespace LAMMPS_NS
