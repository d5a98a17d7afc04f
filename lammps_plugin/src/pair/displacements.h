// The mean square displacements of a run, by which `quorum reweight` tells whether its atoms
// vibrate, flow or creep as in a glass.
//
// The log gets a line for each atom type after every run, which quorum_md.runs.displacements reads.

#pragma once

#include "pointers.h"

#include <vector>

namespace LAMMPS_NS {

class Displacements : protected Pointers {
 public:
  explicit Displacements(class LAMMPS *lmp) : Pointers(lmp) {}
  // Keeps the positions if a frame is due. All ranks call it in every evaluation.
  void follow();
  // Writes the displacements of the run that has ended, and forgets it.
  void write_log();

 private:
  struct Frame {
    std::vector<double> fractions;    // (atoms, 3) unwrapped, in edges of the box
    double edges[3];
  };
  void begin();
  void take_frame();
  int place_of(tagint id) const;

  std::vector<Frame> frames_;    // evenly spaced; only the first rank has their positions
  std::vector<int> types_;       // of the followed atoms in the last frame; 0 where an ID is unused
  tagint spacing_ = 1;           // one atom is followed among so many consecutive IDs
  bigint first_step_ = 0, interval_ = 0;    // of the frames; 0 while no run is followed
  bigint n_atoms_ = 0;
};

}    // namespace LAMMPS_NS
