// The built-in potential (quorum_md.models.density) by hand, without torch.
//
// Blocks of centers go through code made for the kind of processor that runs it
// (density/block.inl); all radial functions are computed, none is tabulated, so that in double
// precision it differs from the file by rounding only.

#pragma once

#include "density/block.h"
#include "model/evaluator.h"

#include <algorithm>
#include <cmath>
#include <functional>
#include <future>
#include <map>
#include <system_error>
#include <utility>

namespace quorum {

// The tensors of a file, row-major, with the names and orders of quorum_md.models.density; S species,
// A pseudo-elements, K members.
struct DensityParameters : DensitySizes {
  // True if a network can have these sizes.
  bool has_sizes() const
  {
    return std::min({n_species, n_radial, n_alchemical, n_mixed, n_hidden_1, n_hidden_2,
                     n_members}) > 0 && n_partners >= 0 && n_partners <= n_mixed;
  }
  double cutoff_A = 0.0;
  std::map<int, int> species_of_number;    // index of the elements that are known
  std::vector<double> embedding, mixing, scale, shift, weight_1, gate, bias_1, weight_2, bias_2;
  std::vector<double> reference_eV, mean_weight, mean_shift, deviation_weight, deviation_shift;
  std::vector<double> pair_strength, pair_length, pair_inner, pair_outer;    // (S, S)
  std::vector<double> remainder_weights;    // (K, weights); empty if the heads are the members
  std::vector<double> remainder_head;       // mean_weight before a tuning; else empty
  std::vector<int> species_of_file;         // after `with_elements`: the new index of each, or −1
};

// The same potential for some of its elements, in the order of the file. The weights of the
// remainders stay those of the file.
DensityParameters with_elements(const DensityParameters &all, const std::vector<int> &numbers);
// ε V, for densities by element: (4, S · n, Q).
std::vector<double> embedded_mixing(const DensityParameters &p);

// Memory in pieces of a cache line, aligned to them.
struct alignas(64) Line {
  char bytes[64];
};
using Lines = std::vector<Line>;

// A network without tensors.
template <class Real> Network<Real> bare_network(const DensitySizes &sizes, double cutoff_A)
{
  Network<Real> net{};
  static_cast<DensitySizes &>(net) = sizes;
  net.n_channels = sizes.n_alchemical;
  net.cutoff_A = cutoff_A;
  net.radial_norm = std::sqrt(2.0 / cutoff_A);
  return net;
}

// The network of a Lesson.
template <class Real>
Network<Real> lesson_network(const DensitySizes &sizes, double cutoff_A, const Slopes<Real> &weights)
{
  auto net = bare_network<Real>(sizes, cutoff_A);
  net.n_channels = sizes.n_species;
  net.mixing = weights.mixing;
  net.scale = weights.scale;
  net.shift = weights.shift;
  net.linear = weights.weight_1;
  net.gate = weights.gate;
  net.bias_1 = weights.bias_1;
  net.weight_2 = weights.weight_2;
  net.bias_2 = weights.bias_2;
  net.heads = weights.head;
  return net;
}

// Runs work(begin, end, thread) over 0 … n on at most `threads()` threads.
struct Threads {
  std::function<int()> number;
  std::function<void(int n, const std::function<void(int, int, int)> &work)> run;
};

// The same with threads of the standard library, where there are none of torch. The share of a
// thread that cannot be had (a limit of the batch system) is done here; an exception of any share
// leaves after all have ended.
inline void share_among(int n_threads, int n, const std::function<void(int, int, int)> &work)
{
  const int used = std::clamp(n / 4, 1, n_threads);    // a thread must have something to do
  auto share = [&, n, used](int t) {
    work(int(int64_t(n) * t / used), int(int64_t(n) * (t + 1) / used), t);
  };
  std::vector<std::future<void>> others;    // whose destructors wait
  others.reserve(size_t(used));
  for (int t = 1; t < used; t++) try {
      others.push_back(std::async(std::launch::async, share, t));
    } catch (const std::system_error &) {
      share(t);
    }
  share(0);
  for (auto &other : others) other.get();
}

// `info` as of the file; members: whether columns are the members, or their mean alone. The evaluator
// gives the gradient of the mean from the same pass over the blocks as the energies; other
// cotangents take a pass of their own.
std::unique_ptr<Evaluator> density_evaluator(const DensityParameters &parameters,
                                             const ModelInfo &info, bool members, Threads threads);

}    // namespace quorum
