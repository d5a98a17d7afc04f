// Clusters of a few atoms in open space, on which models are tried before they are used.

#pragma once

#include "model/evaluator.h"

#include <algorithm>
#include <cmath>
#include <random>

namespace quorum {

// A number in [lo, hi) that is the same with every standard library, hence on every rank.
inline double uniform(std::mt19937 &engine, double lo, double hi)
{
  return lo + (hi - lo) * (double(engine()) / 4294967296.0);
}

inline std::array<double, 3> from_to(const Cluster &cluster, int i, int j)
{
  const double *a = &cluster.positions_A[3 * size_t(i)], *b = &cluster.positions_A[3 * size_t(j)];
  return {b[0] - a[0], b[1] - a[1], b[2] - a[2]};
}

// Edges of the first n_from atoms: both directions in full lists, every pair once in half ones.
inline void find_edges(Cluster &cluster, const std::vector<Request> &requests, int n_from)
{
  const int n = int(cluster.atomic_numbers.size());
  cluster.edges.assign(requests.size(), {});
  for (size_t l = 0; l < requests.size(); l++)
    for (int i = 0; i < n_from; i++)
      for (int j = requests[l].full ? 0 : i + 1; j < n; j++) {
        const auto r = from_to(cluster, i, j);
        const double r2 = r[0] * r[0] + r[1] * r[1] + r[2] * r[2];
        if (i != j && r2 < requests[l].cutoff_A * requests[l].cutoff_A)
          cluster.edges[l].add(i, j, {0, 0, 0}, r.data());
      }
}

// Atoms of every element closer and farther than they ever are, within the cutoff of each other.
inline Cluster place_few_atoms(double cutoff_A, const std::vector<int> &atomic_numbers)
{
  std::mt19937 engine(11);
  Cluster cluster;
  const int n = std::max(8, 2 * int(atomic_numbers.size()));
  const double spacing = 0.42 * cutoff_A;
  for (int k = 0; k < n; k++) {
    cluster.atomic_numbers.push_back(atomic_numbers[k % atomic_numbers.size()]);
    for (const int place : {k % 2, k / 2 % 2, k / 4})
      cluster.positions_A.push_back(spacing * (place + uniform(engine, 0.0, 0.4)));
  }
  cluster.n_centers = n;
  find_edges(cluster, {{cutoff_A, true}}, n);
  return cluster;
}

// True if values differ from the expected ones by at most `tolerance` times the largest of these.
inline bool agree(const std::vector<double> &values, const std::vector<double> &expected,
                  double tolerance)
{
  if (values.size() != expected.size()) return false;
  double scale = 0.0, difference = 0.0;
  for (size_t k = 0; k < values.size(); k++) {
    scale = std::max(scale, std::abs(expected[k]));
    difference = std::max(difference, std::abs(values[k] - expected[k]));
  }
  return difference <= tolerance * scale;
}

}    // namespace quorum
