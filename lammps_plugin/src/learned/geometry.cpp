#include "learned/geometry.h"

#include <algorithm>
#include <cmath>
#include <numeric>

namespace quorum::learned {

namespace {

// in units of the spacing
constexpr float SHORTEST_BOND = 0.7f;
constexpr float BOND_RANGE = 2.1f;        // five shells of bcc, four of fcc
constexpr float ANGLE_RANGE = 1.6f;
constexpr float CONTACT_RANGE = 1.35f;

// Real spherical harmonics of a unit vector; the squares of each degree add up to 1.
std::array<float, N_DEGREES * N_DEGREES> harmonics_of(float x, float y, float z)
{
  const float xx = x * x, yy = y * y, zz = z * z;
  return {1.0f, x, y, z,
          1.732051f * x * y, 1.732051f * y * z, 1.732051f * x * z, 0.866025f * (xx - yy),
          1.5f * zz - 0.5f,
          0.790569f * y * (3 * xx - yy), 0.790569f * x * (xx - 3 * yy), 3.872983f * x * y * z,
          1.936492f * z * (xx - yy), 0.612372f * y * (5 * zz - 1), 0.612372f * x * (5 * zz - 1),
          z * (2.5f * zz - 1.5f)};
}

}    // namespace

const std::array<Splines, N_BINS> &splines_of_bins()
{
  static const auto table = [] {
    std::array<Splines, N_BINS> all{};
    for (int bin = 0; bin < N_BINS; bin++) {
      const float place = (bin + 0.5f) * (N_SPLINES - 2) / N_BINS;
      const float t = place - std::floor(place);
      const float fade = std::min(1.0f, N_SPLINES - 2 - place);
      all[bin] = {int(place), {fade * (1 - t) * (1 - t) / 2, fade * (0.5f + t - t * t), fade * t * t / 2}};
    }
    return all;
  }();
  return table;
}

double measure_spacing_A(const std::vector<double> &positions_A, const Box &box)
{
  constexpr double FARTHEST_A = 7.0;
  const Cells cells(positions_A, box, FARTHEST_A);
  const int n_atoms = int(positions_A.size() / 3);
  std::vector<Near> near;
  std::vector<double> means_A;
  for (int i = 0; i < n_atoms; i += 1 + n_atoms / 1000) {
    cells.find(i, near);
    std::vector<double> lengths_A = {FARTHEST_A};
    for (const auto &[atom, shift, r] : near) lengths_A.push_back(std::hypot(r[0], r[1], r[2]));
    std::sort(lengths_A.begin(), lengths_A.end());
    const int n = std::clamp(int(near.size()), 1, 12);
    means_A.push_back(std::accumulate(lengths_A.begin(), lengths_A.begin() + n, 0.0) / n);
  }
  std::sort(means_A.begin(), means_A.end());
  return std::max(means_A[means_A.size() / 2], 0.1);
}

void Geometry::build(const std::vector<double> &positions_A, const Box &box, double spacing_A)
{
  const size_t n_atoms = positions_A.size() / 3;
  const Cells cells(positions_A, box, BOND_RANGE * spacing_A);
  cells.pairs(0, int(n_atoms), first_, second_, shifts_);
  bonds.resize(n_atoms);
  contacts.resize(n_atoms);
  for (auto &list : bonds) list.clear();
  for (auto &list : contacts) list.clear();
  descriptors.assign(n_atoms, {});
  directions_.clear();
  const auto &splines = splines_of_bins();
  const double *x = cells.positions_A().data(), *h = box.vectors_A.data(), per_A = 1.0 / spacing_A;
  for (size_t p = 0; p < first_.size(); p++) {
    const int i = first_[p], j = second_[p], *shift = &shifts_[3 * p];
    float v[3];
    for (int d = 0; d < 3; d++)
      v[d] = float(per_A * (x[3 * j + d] - x[3 * i + d] + shift[0] * h[d] + shift[1] * h[3 + d] +
                            shift[2] * h[6 + d]));
    const float r = std::sqrt(v[0] * v[0] + v[1] * v[1] + v[2] * v[2]);
    if (i == j || r == 0.0f) continue;
    const int bin =
        std::clamp(int((r - SHORTEST_BOND) * (N_BINS / (BOND_RANGE - SHORTEST_BOND))), 0, N_BINS - 1);
    for (const auto &[one, other] : {std::pair(i, j), std::pair(j, i)}) {
      bonds[one].push_back({other, bin});
      for (int k = 0; k < 3; k++) descriptors[one][splines[bin].first + k] += splines[bin].values[k];
      if (r < CONTACT_RANGE) contacts[one].push_back({other, (CONTACT_RANGE - r) / (CONTACT_RANGE - 1)});
    }
    if (r >= ANGLE_RANGE) continue;
    const float fade = (ANGLE_RANGE - r) / (ANGLE_RANGE - 1), t = 4 * (r - 1);
    directions_.push_back(
        {i, j, Four{1, t, t * t, 0} * (0.5f * fade * fade), harmonics_of(v[0] / r, v[1] / r, v[2] / r)});
  }
  describe_angles();
}

// With the moments A_nlm = Σ R_n Y_lm of the neighbours, an atom has two kinds of terms of three atoms:
// Σ_m A_nlm A_n'lm as their centre, and Σ_m R_n Y_lm A_n'lm as a neighbour of other centres.
void Geometry::describe_angles()
{
  std::vector<std::array<Four, N_DEGREES * N_DEGREES>> moments(bonds.size());
  std::vector<std::array<Four, N_DEGREES * N_RADIAL>> as_neighbour(bonds.size());
  for (const auto &[i, j, radial, harmonics] : directions_)
    for (int l = 0; l < N_DEGREES; l++)
      for (int m = l * l; m <= l * (l + 2); m++) {
        const Four term = radial * harmonics[m];
        moments[i][m] += term;
        moments[j][m] += l % 2 ? -term : term;
      }
  // without their mean, the moments of l = 0 do not repeat the splines
  Four mean = {};
  for (const auto &of_atom : moments) mean += of_atom[0] / float(moments.size());
  for (auto &of_atom : moments) of_atom[0] -= mean;
  for (const auto &[i, j, radial, harmonics] : directions_)
    for (int l = 0; l < N_DEGREES; l++) {
      Four of_i = {}, of_j = {};
      for (int m = l * l; m <= l * (l + 2); m++) {
        of_i += moments[i][m] * harmonics[m];
        of_j += moments[j][m] * harmonics[m];
      }
      for (int n = 0; n < N_RADIAL; n++) {
        as_neighbour[j][l * N_RADIAL + n] += of_i * radial[n];
        as_neighbour[i][l * N_RADIAL + n] += (l % 2 ? -of_j : of_j) * radial[n];
      }
    }
  for (size_t i = 0; i < moments.size(); i++) {
    float *next = &descriptors[i][N_SPLINES];
    for (int l = 0; l < N_DEGREES; l++)
      for (int n = 0; n < N_RADIAL; n++) {
        Four as_centre = {};
        for (int m = l * l; m <= l * (l + 2); m++) as_centre += moments[i][m] * moments[i][m][n];
        for (int k = 0; k <= n; k++) *next++ = as_centre[k];
        for (int k = 0; k < N_RADIAL; k++) *next++ = as_neighbour[i][l * N_RADIAL + n][k];
      }
  }
}

}    // namespace quorum::learned
