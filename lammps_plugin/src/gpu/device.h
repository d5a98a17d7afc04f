// One GPU, through NVIDIA's driver and its compiler NVRTC. Both are opened at run time, so that
// neither building nor running needs a CUDA toolkit.

#pragma once

#include "gpu/state.h"

#include <map>
#include <memory>
#include <stdexcept>
#include <string>
#include <vector>

namespace quorum::gpu {

inline void need(bool holds, const std::string &problem)
{
  if (!holds) throw std::runtime_error(problem);
}

// Where the kernels run, and what compiles them.
struct Placement {
  int number;              // of the GPU among the visible ones, counted from 0
  bool wraps;              // take that number modulo the number of GPUs
  std::string packages;    // folder of Python's packages, where pip has put NVRTC
  std::string cache;       // folder for compiled kernels; empty: compile at every start
};

struct Launch {
  const char *kernel;
  long n_blocks, n_threads, shared_bytes;
};

// All methods throw std::runtime_error. Any thread may call them, but only one at a time.
class Device {
 public:
  explicit Device(const Placement &placement);
  Device(const Device &) = delete;
  ~Device();
  const std::string &name() const { return name_; }    // as "cuda:0, NVIDIA H200"
  int most_shared_bytes() const { return most_shared_bytes_; }
  // Makes the kernels of these sizes the current ones. Compiling them takes several seconds.
  void load(const Sizes &sizes);
  // Memory of the GPU, or pinned memory of the host, which kernels can use too.
  std::shared_ptr<void> allocate(size_t n_bytes, bool on_host);
  void copy(void *to, const void *from, size_t n_bytes);
  // Runs kernels one after the other, and waits for them.
  void run(const std::vector<Launch> &launches, State state);

 private:
  struct Module {
    void *handle = nullptr;
    std::map<std::string, void *> kernels;
  };
  void *find_kernel(const char *name);

  Placement placement_;
  std::string name_;
  int architecture_ = 0, most_shared_bytes_ = 0;
  void *context_ = nullptr, *stream_ = nullptr;
  std::map<std::string, Module> modules_;    // by their sizes
  Module *module_ = nullptr;
};

}    // namespace quorum::gpu
