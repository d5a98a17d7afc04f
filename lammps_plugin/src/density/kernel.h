// The built-in potential (quorum_md.models.density) by hand, without torch.
//
// Blocks of centers go through code made for the kind of processor that runs it
// (density/block.inl); all radial functions are computed, none is tabulated, so that in double
// precision it differs from the file by rounding only.

#pragma once

#include "density/block.h"
#include "model/evaluator.h"

#include <algorithm>
#include <functional>
#include <future>
#include <map>
#include <system_error>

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
};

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
