// Fast random numbers: SplitMix64 of Steele, Lea and Flood, doi:10.1145/2714064.2660195.

#pragma once

#include <cstdint>

namespace quorum {

// Advances a state, and returns 64 random bits.
inline uint64_t draw_bits(uint64_t &state)
{
  uint64_t z = state += 0x9e3779b97f4a7c15;
  z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
  z = (z ^ z >> 27) * 0x94d049bb133111eb;
  return z ^ z >> 31;
}

}    // namespace quorum
