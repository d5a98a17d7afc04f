// The rule that says when a run extrapolates with the built-in potential. quorum_md.models.alarm
// has the same rule, and explains it: change both.

#pragma once

#include "common/elements.h"
#include "model/data_range.h"

#include <cstdint>
#include <cstdio>
#include <deque>

namespace quorum::alarm {

inline constexpr int EVERY = 100, LOOKS = 10, CONDENSED_NEIGHBOURS = 2;
inline constexpr double SHARE = 0.01;
enum Kind { SPREAD, THIN, DENSE, CLOSE };
inline constexpr double OUTSIDE[] = {1.2, 1.2, 1.2, 1.1}, FAR[] = {5.0, 4.0, 2.0, 1.4};
inline constexpr double CONTACT = 0.6, STRETCH = 1.2, LEAST_DENSITIES[] = {1e-6, 0.1};

// Covalent radii by atomic number (Cordero et al., doi:10.1039/b801115j), as ASE has them.
inline constexpr std::array<double, 119> RADII_A = {
    0.2, 0.31, 0.28, 1.28, 0.96, 0.84, 0.76, 0.71, 0.66, 0.57, 0.58, 1.66, 1.41, 1.21, 1.11, 1.07,
    1.05, 1.02, 1.06, 2.03, 1.76, 1.7, 1.6, 1.53, 1.39, 1.39, 1.32, 1.26, 1.24, 1.32, 1.22, 1.22,
    1.2, 1.19, 1.2, 1.2, 1.16, 2.2, 1.95, 1.9, 1.75, 1.64, 1.54, 1.47, 1.46, 1.42, 1.39, 1.45, 1.44,
    1.42, 1.39, 1.39, 1.38, 1.39, 1.4, 2.44, 2.15, 2.07, 2.04, 2.03, 2.01, 1.99, 1.98, 1.98, 1.96,
    1.94, 1.92, 1.92, 1.89, 1.9, 1.87, 1.87, 1.75, 1.7, 1.62, 1.51, 1.44, 1.41, 1.36, 1.36, 1.32,
    1.45, 1.46, 1.48, 1.4, 1.5, 1.5, 2.6, 2.21, 2.15, 2.06, 2, 1.96, 1.9, 1.87, 1.8, 1.69, 2, 2, 2,
    2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2};

// Share in the density of a neighbour at the distance d, from d² / r_c².
inline double closeness(double square)
{
  const double x = std::max(1.0 - square, 0.0);
  return x * x * x;
}

// The quantities of one atom that are compared with the range of the data.
struct Surroundings {
  int number = 0, n_neighbours = 0, nearest_number = 0;
  double spread_eV = 0.0, density = 0.0, nearest_A = HUGE_VAL;
};

// The limit that an atom has passed by most. Plain numbers, which ranks send to each other.
struct Excess {
  double grade = 0.0;    // 0: inside the data; above 1: far outside
  double value = 0.0, limit = 0.0;
  Kind kind = SPREAD;
  int number = 0;
  int64_t atom = 0;

  bool is_worse_than(const Excess &other) const
  {
    return grade > other.grade || (grade == other.grade && atom < other.atom);
  }
};

// Limits of an atom whose element has no stored range.
inline ElementRange without_data(const Surroundings &atom, double cutoff_A)
{
  const double radius_A = RADII_A[size_t(atom.number)], bond = STRETCH * 2.0 * radius_A / cutoff_A;
  double least = std::clamp(closeness(bond * bond), LEAST_DENSITIES[0], LEAST_DENSITIES[1]);
  for (const int noble : {2, 10, 18, 36, 54, 86})
    if (atom.number == noble) least = 0.0;
  return {0.0, 0.0, least, HUGE_VAL, CONTACT * (radius_A + RADII_A[size_t(atom.nearest_number)])};
}

inline Excess excess_of(const Surroundings &atom, int64_t id, const DataRange &range)
{
  const auto stored = range.elements.find(atom.number);
  const auto x = stored == range.elements.end() ? without_data(atom, range.cutoff_A) : stored->second;
  const double spread_eV = atom.n_neighbours < CONDENSED_NEIGHBOURS ? x.gas_spread_eV : x.spread_eV;
  const double values[] = {atom.spread_eV, atom.density, atom.density, atom.nearest_A};
  const double limits[] = {spread_eV, x.least_density, x.most_density, x.distance_A};
  Excess worst;
  for (const auto kind : {SPREAD, THIN, DENSE, CLOSE}) {
    if (limits[kind] == 0.0) continue;
    const bool is_least = kind == THIN || kind == CLOSE;
    const double factor = is_least ? limits[kind] / values[kind] : values[kind] / limits[kind];
    if (factor > OUTSIDE[kind] && factor / FAR[kind] > worst.grade)
      worst = {factor / FAR[kind], values[kind], limits[kind], kind, atom.number, id};
  }
  return worst;
}

// One look at all atoms.
struct Look {
  int64_t n_atoms = 0, n_outside = 0;
  Excess worst;

  void add(const Look &other)
  {
    n_atoms += other.n_atoms;
    n_outside += other.n_outside;
    if (other.worst.is_worse_than(worst)) worst = other.worst;
  }

  // Which atom is outside, and how.
  std::string finding() const
  {
    const char *const words[] = {
        "has too large a spread (%.3g eV, expected at most %.3g)",
        "has too few neighbours (density %.3g, expected at least %.3g)",
        "has too many neighbours (density %.3g, expected at most %.3g)",
        "has too close a neighbour (%.3g Angstrom, expected at least %.3g)"};
    char how[128];
    std::snprintf(how, sizeof(how), words[worst.kind], worst.value, worst.limit);
    return "atom " + std::to_string(worst.atom) + " (" + symbol(worst.number) + ") " + how + ", " +
        std::to_string(n_outside) + " of " + std::to_string(n_atoms) + " atoms outside";
  }
};

// The shares of atoms that were outside in the last looks at a run.
class History {
 public:
  // Adds a look, and returns whether the run is outside the data now.
  bool is_outside(const Look &look)
  {
    shares_.push_back(look.n_outside ? double(look.n_outside) / double(look.n_atoms) : 0.0);
    if (shares_.size() > LOOKS) shares_.pop_front();
    double sum = 0.0;
    int n_with_atoms = 0;
    for (const double share : shares_) {
      sum += share;
      n_with_atoms += share > 0.0;
    }
    const bool lasts = sum > SHARE * LOOKS && 2 * n_with_atoms >= LOOKS;
    return look.n_outside && (lasts || look.worst.grade > 1.0);
  }

 private:
  std::deque<double> shares_;
};

}    // namespace quorum::alarm
