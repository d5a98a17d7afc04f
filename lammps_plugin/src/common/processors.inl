// Compiles the file QUORUM_FOR_PROCESSOR for several kinds of processors into one library, because
// login nodes and compute nodes that share it may differ. That file gets the name PROCESSOR, the BYTES
// of a vector register, and the rows of a matrix (TILE) that fit into the registers.

#include <array>
#include <cstdlib>
#include <stdexcept>
#include <string>

#define QUORUM_INLINE static inline __attribute__((always_inline))

namespace quorum {

namespace generic {
constexpr char PROCESSOR[] = "generic";
enum { BYTES = 16, TILE = 4 };
#include QUORUM_FOR_PROCESSOR
}    // namespace generic

#if defined(__x86_64__) && defined(__GNUC__) && !defined(__clang__)
#pragma GCC push_options
#pragma GCC target("avx2,fma")
namespace avx2 {
constexpr char PROCESSOR[] = "avx2";
enum { BYTES = 32, TILE = 6 };
#include QUORUM_FOR_PROCESSOR
}    // namespace avx2
#pragma GCC pop_options

#pragma GCC push_options
#pragma GCC target("avx512f,avx512dq,avx512bw,avx512vl,avx2,fma")
namespace avx512 {
constexpr char PROCESSOR[] = "avx512";
enum { BYTES = 64, TILE = 8 };
#include QUORUM_FOR_PROCESSOR
}    // namespace avx512
#pragma GCC pop_options

// How many of the three kinds of code this processor runs.
static int n_kinds()
{
  __builtin_cpu_init();
  if (!__builtin_cpu_supports("avx2") || !__builtin_cpu_supports("fma")) return 1;
  return __builtin_cpu_supports("avx512f") && __builtin_cpu_supports("avx512dq") &&
          __builtin_cpu_supports("avx512bw") && __builtin_cpu_supports("avx512vl") ? 3 : 2;
}
#else    // clang has no such pragma
namespace avx2 = generic;
namespace avx512 = generic;
static int n_kinds() { return 1; }
#endif

// `kinds`: from the plainest to the best.
template <class Code> static Code choose(const std::array<Code, 3> &kinds)
{
  const char *wish = std::getenv("QUORUM_KERNEL");
  if (!wish) return kinds[n_kinds() - 1];
  for (int k = 0; k < n_kinds(); k++)
    if (std::string(wish) == kinds[k].processor) return kinds[k];
  throw std::runtime_error(std::string("QUORUM_KERNEL: got ") + wish +
                           "; expected generic, avx2 or avx512, if this processor has it");
}

}    // namespace quorum
