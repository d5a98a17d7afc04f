// Chemical symbols, atomic numbers and masses.

#pragma once

#include <algorithm>
#include <array>
#include <cmath>
#include <set>
#include <string>
#include <vector>

namespace quorum {

inline constexpr std::array<const char *, 119> SYMBOLS = {
    "X", "H", "He", "Li", "Be", "B", "C", "N", "O", "F", "Ne", "Na", "Mg", "Al", "Si", "P", "S",
    "Cl", "Ar", "K", "Ca", "Sc", "Ti", "V", "Cr", "Mn", "Fe", "Co", "Ni", "Cu", "Zn", "Ga",
    "Ge", "As", "Se", "Br", "Kr", "Rb", "Sr", "Y", "Zr", "Nb", "Mo", "Tc", "Ru", "Rh", "Pd",
    "Ag", "Cd", "In", "Sn", "Sb", "Te", "I", "Xe", "Cs", "Ba", "La", "Ce", "Pr", "Nd", "Pm",
    "Sm", "Eu", "Gd", "Tb", "Dy", "Ho", "Er", "Tm", "Yb", "Lu", "Hf", "Ta", "W", "Re", "Os",
    "Ir", "Pt", "Au", "Hg", "Tl", "Pb", "Bi", "Po", "At", "Rn", "Fr", "Ra", "Ac", "Th", "Pa",
    "U", "Np", "Pu", "Am", "Cm", "Bk", "Cf", "Es", "Fm", "Md", "No", "Lr", "Rf", "Db", "Sg",
    "Bh", "Hs", "Mt", "Ds", "Rg", "Cn", "Nh", "Fl", "Mc", "Lv", "Ts", "Og"};

// Standard atomic weights up to Lr (Meija et al., Pure Appl. Chem. 88, 265 (2016),
// doi:10.1515/pac-2015-0305), or the mass of the longest-lived isotope.
inline constexpr std::array<double, 104> WEIGHTS = {
    0, 1.008, 4.003, 6.94, 9.012, 10.81, 12.011, 14.007, 15.999, 18.998, 20.18, 22.99, 24.305,
    26.982, 28.085, 30.974, 32.06, 35.45, 39.948, 39.098, 40.078, 44.956, 47.867, 50.941, 51.996,
    54.938, 55.845, 58.933, 58.693, 63.546, 65.38, 69.723, 72.63, 74.922, 78.971, 79.904, 83.798,
    85.468, 87.62, 88.906, 91.224, 92.906, 95.95, 97.907, 101.07, 102.906, 106.42, 107.868, 112.414,
    114.818, 118.71, 121.76, 127.6, 126.904, 131.293, 132.905, 137.327, 138.905, 140.116, 140.908,
    144.242, 144.913, 150.36, 151.964, 157.25, 158.925, 162.5, 164.93, 167.259, 168.934, 173.054,
    174.967, 178.49, 180.948, 183.84, 186.207, 190.23, 192.217, 195.084, 196.967, 200.592, 204.38,
    207.2, 208.98, 208.982, 209.987, 222.018, 223.02, 226.025, 227.028, 232.038, 231.036, 238.029,
    237.048, 244.064, 243.061, 247.07, 247.07, 251.08, 252.083, 257.095, 258.098, 259.101, 262.11};

// Atomic number of a symbol; 0 if it is not an element.
inline int atomic_number(const std::string &symbol)
{
  for (size_t z = 1; z < SYMBOLS.size(); z++)
    if (symbol == SYMBOLS[z]) return int(z);
  return 0;
}

inline std::string symbol(int atomic_number)
{
  return SYMBOLS.at(size_t(atomic_number));
}

// Detects types whose masses are those of their elements `numbers` in another order, and returns the
// elements of the masses; else an empty list. Types with the number 0 are ignored. Masses that fit no
// element, or one element for several types, count as deliberate (isotopes, equal masses for all).
inline std::vector<int> elements_of_masses(const std::vector<int> &numbers,
                                           const std::vector<double> &masses)
{
  const size_t n = numbers.size();
  auto mismatch = [&](size_t t, int z) {
    return z < 1 || z >= int(WEIGHTS.size()) ? 1e9 : std::abs(masses[t] - WEIGHTS[size_t(z)]);
  };
  std::vector<int> nearest = numbers;
  for (size_t t = 0; t < n; t++)
    for (const int z : numbers)
      if (numbers[t] != 0 && mismatch(t, z) < std::min(0.6, mismatch(t, nearest[t]))) nearest[t] = z;
  // One type with the mass of another may be deliberate. A ring of types, each with the mass of the
  // next, is a wrong order.
  std::vector<int> ring = numbers;
  for (size_t t = 0; t < n; t++) {
    std::set<int> next = {nearest[t]};
    for (size_t step = 0; step < n; step++)
      for (size_t u = 0; u < n; u++)
        if (next.count(numbers[u])) next.insert(nearest[u]);
    if (next.count(numbers[t])) ring[t] = nearest[t];
  }
  return ring == numbers ? std::vector<int>() : ring;
}

}    // namespace quorum
