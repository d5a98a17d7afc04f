// The built-in potential on a GPU, for a fixed set of elements: the host's side. Units: eV, Å.

#pragma once

#include "density/kernel.h"
#include "gpu/device.h"

namespace quorum::gpu {

// Systems whose atoms follow each other. Those from n_centers on are ghosts of a single system.
struct Systems {
  std::vector<int> first_atom;    // (systems + 1)
  int n_centers = 0;
  std::vector<int> numbers;       // atomic numbers; 0: the model does not see this atom
  std::vector<double> cells_A;    // (systems, 3, 3) three independent rows, also if not periodic
  std::vector<int> periodic;      // (systems, 3)
};

// Returns the padded sizes of a network.
Sizes sizes_of(const DensityParameters &p);
// Returns the shared memory that the largest block of its kernels takes.
int count_shared_bytes(const Sizes &sizes);

class Engine {
 public:
  Engine(Device &device, const DensityParameters &p);
  // Call it whenever anything but the positions (atoms, 3) has changed.
  void set_systems(const Systems &systems, const double *positions_A);
  // Returns the forces (atoms, 3) of the mean, which last until the next call.
  const double *evaluate(const double *positions_A);

  // Of the last evaluation. Rows have the members, and then their mean.
  std::vector<double> total_energies_eV() const;    // (systems, members + 1)
  std::vector<double> virials_eV() const;           // (systems, 3, 3)
  std::vector<double> atom_energies_eV();           // (centers, members + 1)
  std::vector<double> remainders_eV();              // (systems, members), which the rows lack

 private:
  // gpu/weights.cpp
  int place_of_product(int l, int q, int partner) const;
  void upload_network(const DensityParameters &p);
  void upload_remainders(const DensityParameters &p);

  System describe(const Systems &systems, int k, const double *positions_A);
  void forget_lists();
  template <class T> void to_energies(const T *row, const double *constants, double *energies) const;

  // Gives fields of the state room for n values each. If one has to grow, its values are lost.
  template <bool ON_HOST = false, class... T> void reserve(size_t n, T *&...fields)
  {
    const auto reserve_one = [&](auto *&field) {
      auto &[size, memory] = memory_[&field];
      if (n > size) {
        const size_t room = size ? n + n / 8 : n;    // ghosts come and go
        size = 0;
        memory.reset();
        memory = device_.allocate(room * sizeof *field, ON_HOST);
        size = room;
      }
      field = static_cast<std::decay_t<decltype(field)>>(memory.get());
    };
    (reserve_one(fields), ...);
  }
  template <class T> void upload(T *&field, const std::vector<T> &values)
  {
    reserve(values.size(), field);
    device_.copy(field, values.data(), values.size() * sizeof(T));
  }
  template <class T> std::vector<T> download(const T *field, size_t n)
  {
    std::vector<T> values(n);
    device_.copy(values.data(), field, n * sizeof(T));
    return values;
  }

  Device &device_;
  Sizes z_;
  State s_{};
  std::map<void *, std::pair<size_t, std::shared_ptr<void>>> memory_;    // by the field
  std::vector<int> species_of_number_;
  std::vector<int> species_;          // of the atoms
  std::vector<System> systems_;
  std::vector<double> shifts_eV_;     // (elements, members + 1)
  std::vector<double> constants_eV_;  // (systems, members + 1) their sums
  float *remainder_head_ = nullptr;
};

}    // namespace quorum::gpu
