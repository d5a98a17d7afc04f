// Ridge regression by normal equations, to which data are added one by one.

#pragma once

#include <cmath>
#include <numeric>
#include <vector>

namespace quorum::learned {

struct Regression {
  static size_t row(size_t i) { return i * (i + 1) / 2; }

  // `datum` has the features, and then the value that they should give.
  void add(const std::vector<double> &datum, double weight)
  {
    for (size_t i = 0; i < datum.size(); i++) {
      const double factor = weight * datum[i];
      if (factor == 0.0) continue;
      for (size_t j = 0; j <= i; j++) sums[row(i) + j] += factor * datum[j];
    }
  }

  // The n weights, by Cholesky's method. The last row of the factor is the forward substitution.
  std::vector<double> solve(size_t n, double ridge) const
  {
    auto factor = sums;
    for (size_t i = 0; i <= n; i++)
      for (size_t j = 0; j <= i && j < n; j++) {
        double *own = &factor[row(i)];
        const double *other = &factor[row(j)];
        const double rest = own[j] - std::transform_reduce(own, own + j, other, 0.0);
        own[j] = j < i ? rest / other[j] : std::sqrt(std::fmax(rest, 0.0) + ridge);
      }
    std::vector<double> weights(&factor[row(n)], &factor[row(n) + n]);
    for (size_t i = n; i-- > 0;) {
      weights[i] /= factor[row(i) + i];
      for (size_t j = 0; j < i; j++) weights[j] -= factor[row(i) + j] * weights[i];
    }
    return weights;
  }

  std::vector<double> sums;    // lower triangle of Σ weight datum datumᵀ
};

}    // namespace quorum::learned
