// The noise that single precision gives to the energies of a model; as quorum_md.base.rounding.

#pragma once

#include <algorithm>
#include <cmath>
#include <vector>

namespace quorum {

// Largest noise of a difference of energies, in kT. A Metropolis chain then seems 4 % hotter.
inline constexpr double MOST_ROUNDING_KT = 0.2;
// A swap changes the energies of about so many atoms; those of the others cancel exactly.
inline constexpr double ATOMS_OF_SWAP = 64.0;

// Returns the sum of the variances in eV² with which the first column of some rows is rounded. A
// number that single precision holds exactly was computed in it.
inline double sum_rounding_eV2(const std::vector<double> &rows_eV, size_t n_columns)
{
  double sum_eV2 = 0.0;
  for (size_t k = 0; k < rows_eV.size(); k += n_columns) {
    const float single_eV = std::abs(float(rows_eV[k]));
    const double spacing_eV = std::nextafter(single_eV, HUGE_VALF) - single_eV;
    if (single_eV == std::abs(rows_eV[k])) sum_eV2 += spacing_eV * spacing_eV / 12;
  }
  return sum_eV2;
}

}    // namespace quorum
