// Ranks that run the same code, each on a share of the work.

#pragma once

#include <exception>
#include <functional>
#include <string>
#include <vector>

namespace quorum {

// `sum` adds an array over all ranks. `fail` is called on all ranks, each with its problem or "", and
// does not return.
struct Team {
  int rank = 0, n_ranks = 1;
  std::function<void(std::vector<double> &)> sum;
  std::function<void(const std::string &)> fail;
};

// Runs some work, and returns the message of its exception; empty if there was none.
inline std::string problem_of(const std::function<void()> &work)
{
  try {
    work();
  } catch (const std::exception &failure) {
    return failure.what();
  }
  return "";
}

}    // namespace quorum
