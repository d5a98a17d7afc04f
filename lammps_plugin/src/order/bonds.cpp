// Pairs of atoms within a cutoff, and nearest images.

#include "common/cells.h"
#include "order/evaluate.h"

#include <algorithm>
#include <cmath>
#include <numeric>

namespace quorum::order {

void Bonds::resize(size_t n)
{
  first.resize(n);
  second.resize(n);
  vectors.resize(3 * n);
  lengths.resize(n);
}

static std::vector<double> fractions_of(const std::vector<double> &positions, const Box &box)
{
  const auto inv = inverse(box.vectors_A);
  std::vector<double> result(positions.size());
  for (size_t i = 0; i < positions.size(); i += 3)
    for (int d = 0; d < 3; d++)
      result[i + d] = positions[i] * inv[d] + positions[i + 1] * inv[3 + d] +
          positions[i + 2] * inv[6 + d];
  return result;
}

// The smallest factor by which a change of the cell, rows x → x F, multiplies a distance.
static double smallest_stretch(const Box &before, const Box &after)
{
  const auto inv = inverse(before.vectors_A);
  std::array<double, 9> f{}, a{};
  for (size_t i = 0; i < 3; i++)
    for (size_t j = 0; j < 3; j++)
      for (size_t k = 0; k < 3; k++) f[3 * i + j] += inv[3 * i + k] * after.vectors_A[3 * k + j];
  for (size_t i = 0; i < 3; i++)
    for (size_t j = 0; j < 3; j++)
      for (size_t k = 0; k < 3; k++) a[3 * i + j] += f[3 * i + k] * f[3 * j + k];
  // smallest eigenvalue of F Fᵀ: Smith, Commun. ACM 4, 168 (1961)
  const double mean = (a[0] + a[4] + a[8]) / 3, pi = 4.0 * std::atan(1.0);
  for (const size_t d : {0, 4, 8}) a[d] -= mean;
  const double spread = std::sqrt(std::inner_product(a.begin(), a.end(), a.begin(), 0.0) / 6);
  if (spread < 1e-15 * mean) return std::sqrt(mean);
  const double cosine = determinant(a) / (2 * spread * spread * spread);
  const double angle = (std::acos(std::clamp(cosine, -1.0, 1.0)) + 2 * pi) / 3;
  return std::sqrt(std::max(0.0, mean + 2 * spread * std::cos(angle)));
}

// Updates the positions without jumps between images, and returns true if the list is still valid. A
// distance shrinks at most by the cell's smallest stretch and twice the largest move.
bool BondFinder::follow(const std::vector<double> &positions, const Box &box)
{
  if (start_fractions_.size() != positions.size() || box.periodic != box_.periodic) return false;
  const auto fractions = fractions_of(positions, box);
  const auto &h = box.vectors_A;
  unwrapped_ = positions;
  double most = 0.0;
  for (size_t i = 0; i < positions.size(); i += 3) {
    double moved[3] = {positions[i], positions[i + 1], positions[i + 2]};
    for (int d = 0; d < 3; d++) {
      const double whole =
          box.periodic[d] ? std::round(fractions[i + d] - start_fractions_[i + d]) : 0.0;
      for (int e = 0; e < 3; e++) {
        unwrapped_[i + e] -= whole * h[3 * d + e];
        moved[e] -= (whole + start_fractions_[i + d]) * h[3 * d + e];
      }
    }
    most = std::max(most, moved[0] * moved[0] + moved[1] * moved[1] + moved[2] * moved[2]);
  }
  const double shrink = box.vectors_A == box_.vectors_A ? 1.0 : smallest_stretch(box_, box);
  return shrink * reach_ - 2 * std::sqrt(most) > cutoff_;
}

void BondFinder::make_list(const std::vector<double> &positions, const Box &box)
{
  const Cells cells(positions, box, reach_);
  box_ = box;
  unwrapped_ = cells.positions_A();
  start_fractions_ = fractions_of(unwrapped_, box);
  const int64_t n = int64_t(positions.size() / 3);
  cells.pairs(int(n * rank_ / n_ranks_), int(n * (rank_ + 1) / n_ranks_), first_, second_, shifts_);
}

const Bonds &BondFinder::find(const std::vector<double> &positions, const Box &box)
{
  if (!follow(positions, box)) make_list(positions, box);
  bonds_.resize(first_.size());
  size_t n = 0;
  const auto &h = box.vectors_A;
  for (size_t e = 0; e < first_.size(); e++) {
    const double *a = &unwrapped_[3 * size_t(first_[e])], *b = &unwrapped_[3 * size_t(second_[e])];
    const int32_t *s = &shifts_[3 * e];
    double v[3];
    for (size_t d = 0; d < 3; d++)
      v[d] = b[d] - a[d] + (s[0] * h[d] + s[1] * h[3 + d] + s[2] * h[6 + d]);
    const double squared = v[0] * v[0] + v[1] * v[1] + v[2] * v[2];
    if (squared > cutoff_ * cutoff_) continue;
    bonds_.first[n] = first_[e];
    bonds_.second[n] = second_[e];
    bonds_.lengths[n] = std::sqrt(squared);
    std::copy_n(v, 3, &bonds_.vectors[3 * n++]);
  }
  bonds_.resize(n);
  return bonds_;
}

std::array<double, 3> nearest_image(const std::array<double, 3> &vector, const Box &box)
{
  const auto inv = inverse(box.vectors_A);
  const auto &h = box.vectors_A;
  auto best = vector;
  for (int d = 0; d < 3; d++) {
    const double n = std::round(vector[0] * inv[d] + vector[1] * inv[3 + d] + vector[2] * inv[6 + d]);
    for (int e = 0; e < 3 && box.periodic[d]; e++) best[e] -= n * h[3 * d + e];
  }
  // a shorter image is at most this many cells away: the length over the cell's width, plus a half
  const auto start = best;
  double squared = start[0] * start[0] + start[1] * start[1] + start[2] * start[2];
  int most[3] = {0, 0, 0};
  for (int d = 0; d < 3; d++)
    if (box.periodic[d])
      most[d] = int(std::sqrt(squared) * std::hypot(inv[d], inv[3 + d], inv[6 + d]) + 0.5);
  for (int a = -most[0]; a <= most[0]; a++)
    for (int b = -most[1]; b <= most[1]; b++)
      for (int c = -most[2]; c <= most[2]; c++) {
        std::array<double, 3> other;
        for (int e = 0; e < 3; e++) other[e] = start[e] + a * h[e] + b * h[3 + e] + c * h[6 + e];
        const double length2 = other[0] * other[0] + other[1] * other[1] + other[2] * other[2];
        if (length2 >= squared) continue;
        squared = length2;
        best = other;
      }
  return best;
}

bool images_apart(const Box &box, double distance)
{
  const auto inv = inverse(box.vectors_A);
  const auto &h = box.vectors_A;
  int most[3] = {0, 0, 0};
  bool wide = true;
  double count = 1.0;
  for (int d = 0; d < 3; d++) {
    if (!box.periodic[d]) continue;
    const double width = 1 / std::hypot(inv[d], inv[3 + d], inv[6 + d]);    // between two faces
    wide = wide && width >= distance;
    // skewed: a lattice vector within the distance has coefficients below distance over width
    most[d] = int(std::min(distance / width, 1e6));
    count *= 2.0 * most[d] + 1;
  }
  if (wide) return true;
  if (count > 1e6) return false;
  for (int a = -most[0]; a <= most[0]; a++)
    for (int b = -most[1]; b <= most[1]; b++)
      for (int c = -most[2]; c <= most[2]; c++) {
        double squared = 0.0;
        for (int e = 0; e < 3; e++) {
          const double x = a * h[e] + b * h[3 + e] + c * h[6 + e];
          squared += x * x;
        }
        if ((a || b || c) && !(std::sqrt(squared) >= distance)) return false;
      }
  return true;
}

}    // namespace quorum::order
