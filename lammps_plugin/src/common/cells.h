// The box of a system, and a cell list that finds neighbours with all their periodic images.

#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <vector>

namespace quorum {

struct Box {
  std::array<double, 9> vectors_A{};    // row per vector
  std::array<bool, 3> periodic{};
};

inline double determinant(const std::array<double, 9> &h)
{
  return h[0] * (h[4] * h[8] - h[5] * h[7]) - h[1] * (h[3] * h[8] - h[5] * h[6]) +
      h[2] * (h[3] * h[7] - h[4] * h[6]);
}

// Inverse of the box by cofactors: fraction d of r is Σ_e r[e] inverse[3 e + d].
inline std::array<double, 9> inverse(const std::array<double, 9> &h)
{
  std::array<double, 9> m{};
  const double det = determinant(h);
  for (int i = 0; i < 3; i++)
    for (int j = 0; j < 3; j++) {
      const int a = (j + 1) % 3, b = (j + 2) % 3, c = (i + 1) % 3, d = (i + 2) % 3;
      m[3 * i + j] = (h[3 * a + c] * h[3 * b + d] - h[3 * a + d] * h[3 * b + c]) / det;
    }
  return m;
}

// Hash of a few integers, for unordered containers.
struct IntegersHash {
  template <std::size_t N> std::size_t operator()(const std::array<int, N> &values) const
  {
    std::size_t h = 0;
    for (const int v : values) h = (h ^ std::size_t(unsigned(v))) * 0x9E3779B97F4A7C15ULL;
    return h ^ (h >> 29);
  }
};

struct Near {
  int atom;
  std::array<int, 3> shift;    // cells from the atom to this image of it
  double r_A[3];               // vector from the central atom to this image
};

// A cell list. Cells are as long as the cutoff if the box allows. In a smaller box an atom meets its
// own images, and several images of others. With a cutoff of 0 there are no neighbours.
class Cells {
 public:
  Cells() = default;
  Cells(const std::vector<double> &positions_A, const Box &box, double cutoff_A);
  // Replaces `result` by the neighbours of an atom, always in the same order.
  void find(int atom, std::vector<Near> &result) const;
  // Replaces the three lists by the pairs of the atoms from begin to end. Ranges that cover all atoms
  // give every pair once, also that of an atom with its own image. Shifts, 3 for each pair, lead from
  // the first atom to an image of the second.
  void pairs(int begin, int end, std::vector<int32_t> &first, std::vector<int32_t> &second,
             std::vector<int32_t> &shifts) const;
  // Positions with periodic coordinates inside the box, to which shifts refer.
  const std::vector<double> &positions_A() const { return positions_A_; }
  // Index of an atom's cell; atoms with similar indices are near each other.
  int cell_of(int atom) const { return cell_[std::size_t(atom)]; }

 private:
  template <class Visit> void around(int cell, bool half, const Visit &visit) const;

  Box box_;
  double cutoff_A_ = 0.0;
  std::vector<double> positions_A_;
  std::array<int, 3> n_{}, reach_{};
  std::vector<int> cell_, first_, order_;
};

}    // namespace quorum
