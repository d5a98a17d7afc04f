// The atoms and neighbour lists of a periodic box whose pair potentials are tables.

#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstring>
#include <vector>

namespace quorum {

typedef float Quad __attribute__((vector_size(16)));
typedef int32_t IntegerQuad __attribute__((vector_size(16)));
// A scaled position times 2³². A difference overflows to the nearest image.
typedef uint32_t Place __attribute__((vector_size(16)));

constexpr int WIDEST = 16;    // floats in the widest register

struct TabulatedPairs {
  int n_atoms = 0, n_types = 0, n_bins = 0;
  std::vector<int> types;
  // Cubic polynomials over even bins of r². Each table ends with a bin of zeros, beyond the cutoff.
  std::vector<Quad> tables;
  std::vector<int> table_starts;    // of each pair of types
  std::vector<Quad> fluid;          // a second potential, which all types share; may be empty
  std::array<float, 9> cell{};      // lower triangle, scaled so that r² counts bins
  float listed_bins = 0;            // r² up to which pairs are listed
  std::array<int, 3> n_cells{};     // 1, or at least 3

  std::vector<Place> places;
  std::vector<Quad> gradients;    // Σ (du/dr²) times the difference of the places

  // Half lists. The list of order[k] begins at starts[k], and the atom itself pads it to whole vectors.
  std::vector<int> order, starts, neighbours, neighbour_tables;
  std::vector<int> cell_starts;             // in `order`
  std::array<std::vector<uint32_t>, 3> sorted;    // coordinates of the places, in that order

  void sort_into_cells()
  {
    std::vector<int> cells(n_atoms, 0);
    cell_starts.assign(n_cells[0] * n_cells[1] * n_cells[2] + 1, 0);
    for (int i = 0; i < n_atoms; i++) {
      for (int d = 0; d < 3; d++)
        cells[i] = cells[i] * n_cells[d] + int(uint64_t(places[i][d]) * n_cells[d] >> 32);
      cell_starts[cells[i] + 1]++;
    }
    for (size_t c = 1; c < cell_starts.size(); c++) cell_starts[c] += cell_starts[c - 1];
    order.resize(n_atoms + WIDEST);
    for (auto &column : sorted) column.resize(n_atoms + WIDEST);
    std::vector<int> next = cell_starts;
    for (int i = 0; i < n_atoms; i++) {
      const int k = next[cells[i]]++;
      order[k] = i;
      for (int d = 0; d < 3; d++) sorted[d][k] = places[i][d];
    }
  }

  // Replaces `found` by a cell and those of its neighbours that have a lower index.
  void find_cells(int home, std::vector<int> &found) const
  {
    const auto [nx, ny, nz] = n_cells;
    found.clear();
    for (int a = -(nx > 1); a <= (nx > 1); a++)
      for (int b = -(ny > 1); b <= (ny > 1); b++)
        for (int c = -(nz > 1); c <= (nz > 1); c++) {
          const int x = (home / (ny * nz) + a + nx) % nx;
          const int y = (home / nz + b + ny) % ny;
          const int other = (x * ny + y) * nz + (home + c + nz) % nz;
          if (other <= home) found.push_back(other);
        }
  }
};

// The code for one kind of processor.
struct PairCode {
  const char *processor;
  void (*list_neighbours)(TabulatedPairs &);
  // Sets the gradients of weights[0] · tables + weights[1] · fluid, and the two energies without weights.
  void (*evaluate)(TabulatedPairs &, const double *weights, double *energies);
};

}    // namespace quorum
