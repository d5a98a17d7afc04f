// The alarm of pair_style quorum: it warns or stops when dynamics extrapolates.
//
// The screen gets one warning. The log also gets a line for every run that is outside, and one when
// it is back, which quorum_md.runs.departures reads.

#pragma once

#include "model/alarm.h"
#include "model/evaluator.h"
#include "pointers.h"

namespace LAMMPS_NS {

class Lookout : protected Pointers {
 public:
  Lookout(class LAMMPS *lmp, const quorum::ModelInfo &info, bool stops);
  // True if a look is due. To be asked once in every evaluation.
  bool is_due();
  // Looks at the local atoms; all ranks call it. `numbers` has ghosts too, and 0 for atoms of other
  // styles. `spread` is in an energy unit of which there are `unit` in 1 eV.
  void look(const class NeighList &list, const std::vector<int> &numbers,
            const std::vector<double> &spread, double unit);

 private:
  quorum::alarm::Surroundings surroundings(const class NeighList &list,
                                           const std::vector<int> &numbers, int i) const;
  void write_log(const std::string &text);
  std::string write_frame(const std::vector<int> &numbers, const std::vector<bool> &is_outside);

  quorum::DataRange range_;
  bool stops_, has_warned_ = false;
  quorum::alarm::History history_;
  bigint last_step_ = -1;       // of the last evaluation
  bool is_in_log_ = false;      // the log says that this run is outside
  bigint run_ = -1;             // first step of the run of the last look
  int n_inside_ = 0;            // looks since the last one outside
  bigint inside_since_ = -1;    // step of the first of these
};

}    // namespace LAMMPS_NS
