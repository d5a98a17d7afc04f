// A full neighbour list with a skin, kept from step to step of dynamics, also if the cell changes.
//
// Its edges depend on the structure alone, in their order and in all digits: it does not matter
// when the list was searched. So a run that is continued repeats one that was never interrupted.

#pragma once

#include "common/cells.h"
#include "density/kernel.h"

#include <cmath>

namespace quorum {

class KeptNeighbors {
 public:
  // Replaces `edges` by all pairs within the cutoff, in both directions, sorted by their first atom.
  // The box needs three independent vectors, also where it is not periodic.
  void edges_of(const double *positions_A, size_t n_atoms, const Box &box, double cutoff_A,
                int n_threads, EdgeList &edges)
  {
    if (!holds(positions_A, n_atoms, box, cutoff_A))
      search(positions_A, n_atoms, box, cutoff_A + SKIN_A, n_threads);
    const auto h = box.vectors_A;
    size_t n = 0;
    for (size_t i = 0; i < n_atoms; i++) {
      if (const size_t room = n + images_[i].size(); edges.size() < room) {
        edges.pairs.resize(2 * room);
        edges.vectors_A.resize(3 * room);
      }
      const double here[3] = {positions_A[3 * i], positions_A[3 * i + 1], positions_A[3 * i + 2]};
      int32_t *pairs = edges.pairs.data();
      double *vectors_A = edges.vectors_A.data();
      for (const auto &[j, a, b, c] : images_[i]) {    // no branch: half of them are in the skin
        const double *there = positions_A + 3 * size_t(j);
        const double x = there[0] - here[0] + (a * h[0] + b * h[3] + c * h[6]);
        const double y = there[1] - here[1] + (a * h[1] + b * h[4] + c * h[7]);
        const double z = there[2] - here[2] + (a * h[2] + b * h[5] + c * h[8]);
        vectors_A[3 * n] = x;
        vectors_A[3 * n + 1] = y;
        vectors_A[3 * n + 2] = z;
        pairs[2 * n] = int32_t(i);
        pairs[2 * n + 1] = j;
        n += x * x + y * y + z * z < cutoff_A * cutoff_A;
      }
    }
    edges.pairs.resize(2 * n);
    edges.vectors_A.resize(3 * n);
  }

 private:
  static constexpr double SKIN_A = 1.0;
  static constexpr double MOST_CELLS = 1e9;     // between an atom and the origin: shifts are int
  static constexpr double MOST_IMAGES = 1e6;    // of the cell within reach
  using Image = std::array<int32_t, 4>;         // an atom, and its shift in cells

  // True if no pair that is missing from the list can be within the cutoff. Since the search, the
  // cell has deformed all vectors by a matrix F, which shortens them by |F − 1| at most, and atoms
  // have moved besides.
  bool holds(const double *positions_A, size_t n_atoms, const Box &box, double cutoff_A) const
  {
    if (positions_A_.size() != 3 * n_atoms || box.periodic != box_.periodic) return false;
    double f[9] = {}, strain = 0.0;
    for (int k = 0; k < 9; k++) {
      for (int e = 0; e < 3; e++) f[k] += inverse_[k / 3 * 3 + e] * box.vectors_A[3 * e + k % 3];
      strain += (f[k] - (k % 4 == 0)) * (f[k] - (k % 4 == 0));
    }
    const double free_A = 0.5 * (SKIN_A - (cutoff_A + SKIN_A) * std::sqrt(strain));
    bool near = free_A > 0.0;
    for (size_t i = 0; near && i < 3 * n_atoms; i += 3) {
      const double *was = &positions_A_[i];
      double square = 0.0;
      for (int d = 0; d < 3; d++) {
        const double u = positions_A[i + d] - (was[0] * f[d] + was[1] * f[3 + d] + was[2] * f[6 + d]);
        square += u * u;
      }
      near = square < free_A * free_A;
    }
    return near;
  }

  void search(const double *positions_A, size_t n_atoms, const Box &box, double reach_A,
              int n_threads)
  {
    positions_A_.clear();    // no list holds if this fails
    box_ = box;
    inverse_ = inverse(box.vectors_A);
    double n_images = 1.0;
    for (int d = 0; d < 3; d++)
      n_images *= 1 + 2 * reach_A * box.periodic[d] *
              std::hypot(inverse_[d], inverse_[3 + d], inverse_[6 + d]);
    if (!(n_images < MOST_IMAGES && reach_A > SKIN_A))
      throw std::runtime_error("the cell is flat or not finite; give its three vectors in Å");
    std::vector<double> given(positions_A, positions_A + 3 * n_atoms);
    for (size_t i = 0; i < n_atoms; i++)
      for (int d = 0; d < 3; d++)
        if (!(std::abs(fraction(&given[3 * i], d)) < MOST_CELLS))
          throw std::runtime_error("atom " + std::to_string(i) +
                                   " is too far from the cell; in dynamics, shorten the time step");
    const Cells cells(given, box, reach_A);
    std::vector<int32_t> folded(3 * n_atoms);    // cells from the place of an atom in the box to it
    for (size_t i = 0; i < 3 * n_atoms; i += 3)
      for (int d = 0; d < 3; d++)
        folded[i + d] =
            int32_t(std::lround(fraction(&given[i], d) - fraction(&cells.positions_A()[i], d)));
    images_.resize(n_atoms);
    share_among(n_atoms < 1000 ? 1 : n_threads, int(n_atoms), [&](int begin, int end, int) {
      std::vector<Near> near;
      for (int i = begin; i < end; i++) {
        cells.find(i, near);
        auto &images = images_[size_t(i)];
        images.resize(near.size());
        for (size_t k = 0; k < near.size(); k++) {
          images[k][0] = near[k].atom;
          for (int d = 0; d < 3; d++)
            images[k][1 + d] =
                near[k].shift[d] + folded[3 * size_t(i) + d] - folded[3 * size_t(near[k].atom) + d];
        }
        std::sort(images.begin(), images.end());
      }
    });
    positions_A_ = std::move(given);
  }

  double fraction(const double *r_A, int d) const
  {
    return r_A[0] * inverse_[d] + r_A[1] * inverse_[3 + d] + r_A[2] * inverse_[6 + d];
  }

  // at the last search
  std::vector<double> positions_A_;
  Box box_;
  std::array<double, 9> inverse_{};
  std::vector<std::vector<Image>> images_;    // for each atom
};

}    // namespace quorum
