// The built-in potential on a GPU, for any of its elements. Each set of elements is compared with the
// kernel of the CPU before its first use.

#pragma once

#include "gpu/engine.h"

namespace quorum::gpu {

// All methods throw std::runtime_error.
class Committee {
 public:
  // Tries the GPU with the first elements of the model.
  Committee(const DensityParameters &p, const Placement &placement);
  const std::string &device_name() const { return device_.name(); }
  // Promises that these elements may come. By default, those of each evaluation are used.
  void use_elements(const std::vector<int> &numbers) { promised_ = numbers; }
  // Returns the forces (atoms, 3) in eV/Å. `are_near`: the atoms are those of the last call, and
  // have moved little, which saves work along open directions.
  const double *evaluate(const Systems &systems, const double *positions_A, bool are_near);
  // Has the other results of the last evaluation.
  Engine &engine() { return *engine_; }

 private:
  void choose_engine(const std::vector<int> &numbers);

  DensityParameters all_;
  Device device_;
  std::unique_ptr<Engine> engine_;
  std::vector<int> promised_;
  std::vector<int> elements_;    // of the engine, sorted
  Systems systems_;              // that it has
};

// Returns an evaluator that has `forward_atoms` on a GPU, and leaves all else to `on_cpu`, the kernel
// of the same parameters.
std::unique_ptr<Evaluator> add_gpu(std::unique_ptr<Evaluator> on_cpu, const DensityParameters &p,
                                   const Placement &placement);

}    // namespace quorum::gpu
