// What a surrogate knows of the positions: bonds, and descriptors of the surroundings of each atom.
// Nothing here depends on the elements or on a lattice.

#pragma once

#include "common/cells.h"

namespace quorum::learned {

using Four = float __attribute__((vector_size(16)));

constexpr int N_SPLINES = 12;     // functions of the length of a bond
constexpr int N_BINS = 1024;      // of that length
constexpr int N_RADIAL = 3;       // radial functions of the angular descriptors
constexpr int N_DEGREES = 4;      // their spherical harmonics have l = 0 to 3
constexpr int N_DESCRIPTORS = N_SPLINES + N_DEGREES * N_RADIAL * (3 * N_RADIAL + 1) / 2;

// The quadratic B-splines that are not zero in a bin: `first` and the next two.
struct Splines {
  int first;
  float values[3];
};
const std::array<Splines, N_BINS> &splines_of_bins();

struct Bond {
  int atom, bin;
};

// A bond to one of the nearest atoms. Its weight falls to zero with the length.
struct Contact {
  int atom;
  float weight;
};

// The median over the atoms of the mean distance to their 12 nearest neighbours.
double measure_spacing_A(const std::vector<double> &positions_A, const Box &box);

class Geometry {
 public:
  // All ranges are multiples of the spacing. Bonds of an atom to its own images are left out.
  void build(const std::vector<double> &positions_A, const Box &box, double spacing_A);

  // of each atom
  std::vector<std::vector<Bond>> bonds;
  std::vector<std::vector<Contact>> contacts;
  std::vector<std::array<float, N_DESCRIPTORS>> descriptors;

 private:
  struct Direction {
    int first, second;
    Four radial;
    std::array<float, N_DEGREES * N_DEGREES> harmonics;
  };
  void describe_angles();

  std::vector<Direction> directions_;
  std::vector<int32_t> first_, second_, shifts_;
};

}    // namespace quorum::learned
