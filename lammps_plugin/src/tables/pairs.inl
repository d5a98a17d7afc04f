// Neighbour lists and forces of tables/pairs.h, for vector registers of BYTES.

typedef float vec __attribute__((vector_size(BYTES), aligned(4), may_alias));
typedef int32_t ivec __attribute__((vector_size(BYTES), aligned(4), may_alias));
typedef uint32_t uvec __attribute__((vector_size(BYTES), aligned(4), may_alias));

enum : int { WIDTH = BYTES / 4, BATCH = 128 };
static_assert(WIDTH <= WIDEST, "");

// Four numbers for each pair of a batch. Pair p is at [p % 4][p / 4], so that a transposition within
// 16 bytes, which is quick on all processors, puts the pairs into the lanes in their order.
struct alignas(64) Quads {
  Quad rows[4][BATCH / 4];
};

// In each group of four lanes, takes the lanes I, J, K and L of a (0 to 3) and b (4 to 7).
template <int I, int J, int K, int L> QUORUM_INLINE vec mix(const vec a, const vec b)
{
  constexpr int lanes[4] = {I, J, K, L};
#if defined(__clang__)
  return __builtin_shufflevector(a, b, lanes[0], lanes[1], lanes[2], lanes[3]);
#else
  ivec mask{};
#pragma GCC unroll 16
  for (int k = 0; k < WIDTH; k++) mask[k] = k / 4 * 4 + lanes[k % 4] % 4 + lanes[k % 4] / 4 * WIDTH;
  return __builtin_shuffle(a, b, mask);
#endif
}

// The four numbers of the pairs from `first` on, each as a vector.
QUORUM_INLINE void read_columns(const Quads &quads, int first, vec *columns)
{
  vec rows[4];
#pragma GCC unroll 4
  for (int r = 0; r < 4; r++) rows[r] = *(const vec *) &quads.rows[r][first / 4];
  const vec a = mix<0, 4, 1, 5>(rows[0], rows[1]);
  const vec b = mix<2, 6, 3, 7>(rows[0], rows[1]);
  const vec c = mix<0, 4, 1, 5>(rows[2], rows[3]);
  const vec d = mix<2, 6, 3, 7>(rows[2], rows[3]);
  columns[0] = mix<0, 1, 4, 5>(a, c);
  columns[1] = mix<2, 3, 6, 7>(a, c);
  columns[2] = mix<0, 1, 4, 5>(b, d);
  columns[3] = mix<2, 3, 6, 7>(b, d);
}

QUORUM_INLINE vec square_length(const float *cell, const vec *scaled)
{
  const vec x = scaled[0] * cell[0] + scaled[1] * cell[3] + scaled[2] * cell[6];
  const vec y = scaled[1] * cell[4] + scaled[2] * cell[7];
  const vec z = scaled[2] * cell[8];
  return x * x + y * y + z * z;
}

// Appends those of the sorted atoms from begin to end that are near a place; returns the new end.
QUORUM_INLINE int *append_near(const TabulatedPairs &pairs, Place place, int begin, int end, int *list)
{
  const int *order = pairs.order.data();
  for (; begin < end; begin += BATCH) {
    const int n = std::min<int>(BATCH, end - begin);
    alignas(64) int is_near[BATCH];    // -1 or 0
    for (int p = 0; p < n; p += WIDTH) {
      vec scaled[3];
#pragma GCC unroll 3
      for (int d = 0; d < 3; d++) {
        const uvec others = *(const uvec *) &pairs.sorted[d][begin + p];
        scaled[d] = __builtin_convertvector(ivec(others - place[d]), vec);
      }
      *(ivec *) &is_near[p] = square_length(pairs.cell.data(), scaled) < pairs.listed_bins;
    }
#pragma GCC unroll 4
    for (int p = 0; p < n; p++) {
      *list = order[begin + p];
      list -= is_near[p];
    }
  }
  return list;
}

static void list_neighbours(TabulatedPairs &pairs)
{
  pairs.sort_into_cells();
  pairs.starts.assign(pairs.n_atoms + 1, 0);
  std::vector<int> cells;
  for (int cell = 0; cell + 1 < int(pairs.cell_starts.size()); cell++) {
    pairs.find_cells(cell, cells);
    for (int k = pairs.cell_starts[cell]; k < pairs.cell_starts[cell + 1]; k++) {
      const size_t room = size_t(pairs.starts[k]) + k + WIDTH;
      if (pairs.neighbours.size() < room) {
        pairs.neighbours.resize(2 * room);
        pairs.neighbour_tables.resize(2 * room);
      }
      const int atom = pairs.order[k];
      int *const list = &pairs.neighbours[pairs.starts[k]];
      int *end = list;
      for (const int other : cells)
        end = append_near(pairs, pairs.places[atom], pairs.cell_starts[other],
                          std::min(pairs.cell_starts[other + 1], k), end);
      const int n = int(end - list + WIDTH - 1) / WIDTH * WIDTH;
      *(ivec *) end = ivec{} + atom;
      pairs.starts[k + 1] = pairs.starts[k] + n;
      if (pairs.n_types == 1) continue;
      const int *own = &pairs.table_starts[pairs.types[atom] * pairs.n_types];
      int *tables = &pairs.neighbour_tables[pairs.starts[k]];
      for (int p = 0; p < n; p++) tables[p] = own[pairs.types[list[p]]];
    }
  }
}

// Sets or adds the weighted slopes of n pairs, and returns their energies summed by lane.
QUORUM_INLINE vec interpolate(const Quad *table, const int *bins, const float *fractions, int n,
                              float weight, float *slopes, bool adds)
{
  Quads polynomials;
  for (long q = 0; q < n / 4; q++)
#pragma GCC unroll 4
    for (int r = 0; r < 4; r++) polynomials.rows[r][q] = table[bins[4 * q + r]];
  vec energies{};
  for (int p = 0; p < n; p += WIDTH) {
    vec c[4];
    read_columns(polynomials, p, c);
    const vec t = *(const vec *) &fractions[p];
    energies += c[0] + t * (c[1] + t * (c[2] + t * c[3]));
    const vec slope = weight * (c[1] + t * (2.0f * c[2] + 3.0f * t * c[3]));
    *(vec *) &slopes[p] = adds ? *(const vec *) &slopes[p] + slope : slope;
  }
  return energies;
}

// Adds the gradients and energies of up to BATCH neighbours of an atom, from `first` in the lists on.
QUORUM_INLINE void add_batch(TabulatedPairs &pairs, int atom, int first, int n, const double *weights,
                             vec *energies)
{
  const int *list = &pairs.neighbours[first];
  const int *tables = &pairs.neighbour_tables[first];
  const Place *places = pairs.places.data();
  const Place own = places[atom];
  const vec beyond = vec{} + float(pairs.n_bins);
  Quads differences;
  alignas(64) int bins[BATCH], entries[BATCH];
  alignas(64) float fractions[BATCH], slopes[BATCH];
  for (long q = 0; q < n / 4; q++)
#pragma GCC unroll 4
    for (int r = 0; r < 4; r++)
      differences.rows[r][q] = __builtin_convertvector(IntegerQuad(own - places[list[4 * q + r]]), Quad);
  for (int p = 0; p < n; p += WIDTH) {
    vec scaled[4];
    read_columns(differences, p, scaled);
    vec square = square_length(pairs.cell.data(), scaled);
    square = square < beyond ? square : beyond;
    square = square > 0.0f ? square : beyond;    // the padding
    const ivec bin = __builtin_convertvector(square, ivec);
    *(ivec *) &bins[p] = bin;
    *(ivec *) &entries[p] = bin + *(const ivec *) &tables[p];
    *(vec *) &fractions[p] = square - __builtin_convertvector(bin, vec);
  }
  energies[0] += interpolate(pairs.tables.data(), entries, fractions, n, weights[0], slopes, false);
  if (!pairs.fluid.empty())
    energies[1] += interpolate(pairs.fluid.data(), bins, fractions, n, weights[1], slopes, true);
  Quad *gradients = pairs.gradients.data();
  Quad sums[4] = {};
  for (long q = 0; q < n / 4; q++)
#pragma GCC unroll 4
    for (int r = 0; r < 4; r++) {
      const Quad gradient = slopes[4 * q + r] * differences.rows[r][q];
      sums[r] += gradient;
      gradients[list[4 * q + r]] -= gradient;
    }
  gradients[atom] += (sums[0] + sums[1]) + (sums[2] + sums[3]);
}

static void evaluate(TabulatedPairs &pairs, const double *weights, double *energies)
{
  constexpr int SUMMED = 16;    // atoms whose energies are added in single precision
  pairs.gradients.assign(pairs.n_atoms, Quad{});
  energies[0] = energies[1] = 0.0;
  for (int begin = 0; begin < pairs.n_atoms; begin += SUMMED) {
    vec sums[2] = {};
    for (int k = begin; k < std::min(begin + SUMMED, pairs.n_atoms); k++)
      for (int first = pairs.starts[k]; first < pairs.starts[k + 1]; first += BATCH)
        add_batch(pairs, pairs.order[k], first, std::min<int>(BATCH, pairs.starts[k + 1] - first),
                  weights, sums);
    for (int part = 0; part < 2; part++)
      for (int lane = 0; lane < WIDTH; lane++) energies[part] += sums[part][lane];
  }
}

constexpr PairCode code = {PROCESSOR, list_neighbours, evaluate};
