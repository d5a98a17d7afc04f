// Fast random numbers for chains on a surrogate.

#pragma once

#include "common/split_mix.h"

#include <initializer_list>

namespace quorum::learned {

class Random {
 public:
  // The numbers depend only on these keys.
  Random(std::initializer_list<uint64_t> keys)
  {
    for (const auto key : keys) state_ = word() ^ key;
    state_ = word();
  }
  uint64_t word() { return draw_bits(state_); }
  double uniform() { return double(word() >> 11) * 0x1p-53; }
  int below(int n) { return int((word() >> 32) * uint64_t(n) >> 32); }

 private:
  uint64_t state_ = 0;
};

}    // namespace quorum::learned
