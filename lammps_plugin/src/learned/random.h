// Fast random numbers for chains on a surrogate: SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).

#pragma once

#include <cstdint>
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
  uint64_t word()
  {
    uint64_t z = state_ += 0x9E3779B97F4A7C15ULL;
    z = (z ^ (z >> 30)) * 0xBF58476D1CE4E5B9ULL;
    z = (z ^ (z >> 27)) * 0x94D049BB133111EBULL;
    return z ^ (z >> 31);
  }
  double uniform() { return double(word() >> 11) * 0x1p-53; }
  int below(int n) { return int((word() >> 32) * uint64_t(n) >> 32); }

 private:
  uint64_t state_ = 0;
};

}    // namespace quorum::learned
