// The driving energy as a function of the columns (members, then a baseline if there is one), and its
// derivatives, which one backward pass turns into forces.
//
// Weighted baseline: U = V_b + w (mean - V_b), w = sigma^2 / (sigma^2 + variance of the members), of
// energies of the whole system (Imbalzano et al., J. Chem. Phys. 154, 074102 (2021),
// doi:10.1063/5.0036522); the formulas are those of quorum_md.models.potential.

#pragma once

#include <cstddef>
#include <vector>

namespace quorum {

struct Drive {
  std::vector<double> cotangents;    // dU/d(column)
  double mixing = 1.0;               // w
  double energy_eV = 0.0;            // U, of a weighted baseline
};

// totals_eV: energies of the members and of the baseline (last), of the whole system.
inline Drive weighted_baseline(const std::vector<double> &totals_eV, double sigma_eV)
{
  const size_t n_members = totals_eV.size() - 1;
  const double k = double(n_members), base = totals_eV.back();
  double mean = 0.0, variance = 0.0;
  for (size_t m = 0; m < n_members; m++) mean += totals_eV[m] / k;
  for (size_t m = 0; m < n_members && n_members > 1; m++)
    variance += (totals_eV[m] - mean) * (totals_eV[m] - mean) / (k - 1.0);
  const double sigma2 = sigma_eV * sigma_eV;
  const double sum2 = sigma2 + variance;
  const double mixing = sigma2 / sum2;
  Drive drive = {{}, mixing, base + mixing * (mean - base)};
  // w depends on the members as well, through their variance
  const double slope =
      n_members > 1 ? 2.0 * (mean - base) * sigma2 / (sum2 * sum2 * (k - 1.0)) : 0.0;
  for (size_t m = 0; m < n_members; m++)
    drive.cotangents.push_back(mixing / k - slope * (totals_eV[m] - mean));
  drive.cotangents.push_back(1.0 - mixing);
  return drive;
}

}    // namespace quorum
