// Part of density/block.inl: one step of the training; see Lesson in density/block.h.
//
// `predict` gives energies, forces and virials, and keeps what it passes on its way. A change of the
// loss is then Σ a_i E_i + Ė, where a are the slopes by the energies, and Ė is the change of the
// energy if the edges move along the slopes by their gradients. `learn` differentiates that by the
// weights. For a quantity x, `of_x` is ∂E/∂x, `moved_x` is its change when the edges move, and
// `to_x` is the slope of the loss. Densities are resolved by element: the mixing is ε V.

// Rows of LANES that `predict` keeps of a block, beside those of its Memory.
struct Tape {
  vec *density;                           // (16, channels · radial)
  vec *unscaled;                          // (16, Q) the mixed density before scale and shift
  vec *features, *of_features;            // c[00, :], then the products
  vec *sum_1, *bend_1, *of_hidden_1;      // W¹ p, the activation's second derivative, ∂E/∂h¹
  vec *bend_2;
};

// Memory that all blocks share.
struct Scratch {
  double *x_A, *y_A, *z_A, *gradient_eV_A;
  int *neighbor_species;
  real *directions;    // 3 per edge
  vec *of_sum_2, *moved_unscaled, *moved_mixed, *moved_features, *moved_sum_1, *moved_hidden_1;
  vec *to_sum_2, *to_sum_1, *to_features, *to_mixed;
  vec *one_row, *turned;
  vec *to_mixing, *to_weight_1, *to_weight_2;    // sums over the blocks; see add_outer
};

QUORUM_INLINE int n_features(const Net &net)
{
  return net.n_mixed + 4 * (net.n_partners * net.n_mixed - net.n_partners * (net.n_partners - 1) / 2);
}

// Number of pieces of LANES that hold n columns.
QUORUM_INLINE long pieces(int n)
{
  return (n + LANES - 1) / LANES;
}

// Hands out aligned memory from `start` on; only counts it if `start` is null.
struct Allotment {
  char *start;
  unsigned long used;
  void *bytes(unsigned long n)
  {
    char *here = start ? start + used : nullptr;
    used += (n + 63) / 64 * 64;
    return here;
  }
  vec *rows(long n) { return (vec *) bytes(n * LANE_VECTORS * sizeof(vec)); }
};

// Room for the edges of the block from atom `first` on; vectors may reach beyond the edges.
static int edge_capacity(const Lesson<real> &lesson, long first)
{
  const long last = first + LANES < lesson.n_atoms ? first + LANES : lesson.n_atoms;
  return int(lesson.first_edge[last] - lesson.first_edge[first] + 31) / 16 * 16;
}

static int most_edges(const Lesson<real> &lesson)
{
  int capacity = 0;
  for (long first = 0; first < lesson.n_atoms; first += LANES)
    if (edge_capacity(lesson, first) > capacity) capacity = edge_capacity(lesson, first);
  return capacity;
}

static Scratch scratch_of(const Net &net, const Lesson<real> &lesson, Allotment &room)
{
  const long capacity = most_edges(lesson);
  Scratch s;
  s.x_A = (double *) room.bytes(capacity * sizeof(double));
  s.y_A = (double *) room.bytes(capacity * sizeof(double));
  s.z_A = (double *) room.bytes(capacity * sizeof(double));
  s.gradient_eV_A = (double *) room.bytes(3 * capacity * sizeof(double));
  s.neighbor_species = (int *) room.bytes(capacity * sizeof(int));
  s.directions = (real *) room.bytes(3 * capacity * sizeof(real));
  s.of_sum_2 = room.rows(net.n_hidden_2);
  s.moved_unscaled = room.rows(HARMONICS * net.n_mixed);
  s.moved_mixed = room.rows(HARMONICS * net.n_mixed);
  s.moved_features = room.rows(n_features(net));
  s.moved_sum_1 = room.rows(net.n_hidden_1);
  s.moved_hidden_1 = room.rows(net.n_hidden_1);
  s.to_sum_2 = room.rows(net.n_hidden_2);
  s.to_sum_1 = room.rows(net.n_hidden_1);
  s.to_features = room.rows(n_features(net));
  s.to_mixed = room.rows(HARMONICS * net.n_mixed);
  s.one_row = room.rows(1);
  s.turned = room.rows(LANES);
  s.to_mixing = room.rows(4 * pieces(net.n_mixed) * net.n_channels * net.n_radial);
  s.to_weight_1 = room.rows(pieces(net.n_hidden_1) * n_features(net));
  s.to_weight_2 = room.rows(pieces(net.n_hidden_2) * net.n_hidden_1);
  return s;
}

static Tape tape_of(const Net &net, int capacity, Allotment &room, Memory &m)
{
  lay_out(net, capacity, (char *) room.bytes(bytes(net, capacity)), m);
  Tape t;
  t.density = room.rows(long(HARMONICS) * net.n_channels * net.n_radial);
  t.unscaled = room.rows(HARMONICS * net.n_mixed);
  t.features = room.rows(n_features(net));
  t.of_features = room.rows(n_features(net));
  t.sum_1 = room.rows(net.n_hidden_1);
  t.bend_1 = room.rows(net.n_hidden_1);
  t.of_hidden_1 = room.rows(net.n_hidden_1);
  t.bend_2 = room.rows(net.n_hidden_2);
  return t;
}

static unsigned long lesson_bytes(const Net &net, const Lesson<real> &lesson)
{
  Allotment room{nullptr, 0};
  Memory m;
  scratch_of(net, lesson, room);
  for (long first = 0; first < lesson.n_atoms; first += LANES)
    tape_of(net, edge_capacity(lesson, first), room, m);
  return room.used;
}

// The atoms of a lesson from `first` on, as a block; empty lanes have the element of the last atom.
struct Centers {
  int species[LANES], first_edge[LANES + 1];
  Block<real> block;
  long edges_before;
};

static void take_centers(const Lesson<real> &lesson, long first, const Scratch &s, Centers &c)
{
  const int n = int(first + LANES < lesson.n_atoms ? long(LANES) : lesson.n_atoms - first);
  c.edges_before = lesson.first_edge[first];
  for (int a = 0; a < LANES; a++) c.species[a] = int(lesson.species[first + (a < n ? a : n - 1)]);
  for (int a = 0; a <= n; a++) c.first_edge[a] = int(lesson.first_edge[first + a] - c.edges_before);
  for (int e = 0; e < c.first_edge[n]; e++)
    s.neighbor_species[e] = int(lesson.species[lesson.second[c.edges_before + e]]);
  c.block = {n,     c.species,          c.first_edge, c.first_edge[n], s.x_A,          s.y_A,
             s.z_A, s.neighbor_species, nullptr,      nullptr,         s.gradient_eV_A};
}

// Densities of a block into m.density; with `directions`, their change when the edges move.
static void densities(const Net &net, const Block<real> &block, const Memory &m, int capacity,
                      const real *directions)
{
  const int n_own_vectors = net.n_channels * net.n_radial * HARMONIC_VECTORS;
  for (int group = 0; group < LANE_VECTORS; group++) {
    for (int a = 0; a < WIDTH; a++) {
      vec *own = m.own + a * n_own_vectors;
      const int center = group * WIDTH + a;
      if (center >= block.n_centers)
        for (int k = 0; k < n_own_vectors; k++) own[k] = vec{};
      else if (directions)
        moved_sums(net, block, m, capacity, center, directions, own);
      else
        sums_by_species(net, block, m, capacity, center, own);
    }
    lanes_from_own(net, m, group);
  }
}

// The density times the mixing, and that times the scale.
static void mix_apart(const Net &net, const Memory &m, const vec *density, vec *unscaled, vec *scaled)
{
  const int n_own = net.n_channels * net.n_radial, n = net.n_mixed * LANE_VECTORS;
  for (int l = 0; l < 4; l++)
    for (int lm = l * l; lm < (l + 1) * (l + 1); lm++) {
      multiply(net.n_mixed, n_own, net.mixing + long(l) * n_own * net.n_mixed, 1, net.n_mixed,
               density + lm * n_own * LANE_VECTORS, unscaled + lm * n, false);
      for (int k = 0; k < n; k++) scaled[lm * n + k] = unscaled[lm * n + k] * m.scale[l * n + k];
    }
}

// All features of the mixed density; with `moved`, their change for this change of it.
static void all_features(const Net &net, const vec *mixed, const vec *moved, vec *features)
{
  const int row = net.n_mixed * LANE_VECTORS;
  for (int k = 0; k < row; k++) *features++ = moved ? moved[k] : mixed[k];
#pragma GCC unroll 4
  for (int l = 0; l < 4; l++)
    for (int first = 0; first < net.n_partners * LANE_VECTORS; first += LANE_VECTORS) {
      if (!moved) products(l, net.n_mixed, first / LANE_VECTORS, mixed, features);
      for (int q = first; moved && q < row; q++) {
        const int partner = first + q % LANE_VECTORS;
        vec sum{};
#pragma GCC unroll 7
        for (int lm = l * l; lm < (l + 1) * (l + 1); lm++)
          sum += moved[lm * row + q] * mixed[lm * row + partner] +
              mixed[lm * row + q] * moved[lm * row + partner];
        features[q - first] = sum;
      }
      features += row - first;
    }
}

// Adds to `gradient` that of Σ slope · product by the mixed density.
static void add_products_back(const Net &net, const vec *mixed, const vec *slopes, vec *gradient)
{
  slopes += net.n_mixed * LANE_VECTORS;
#pragma GCC unroll 4
  for (int l = 0; l < 4; l++)
    for (int partner = 0; partner < net.n_partners; partner++) {
      products_back(l, net.n_mixed, partner, mixed, slopes, gradient);
      slopes += (net.n_mixed - partner) * LANE_VECTORS;
    }
}

// Gradient of Σ slope · feature by the mixed density.
static void features_back(const Net &net, const vec *mixed, const vec *slopes, vec *gradient)
{
  const int row = net.n_mixed * LANE_VECTORS;
  for (int k = 0; k < HARMONICS * row; k++) gradient[k] = k < row ? slopes[k] : vec{};
  add_products_back(net, mixed, slopes, gradient);
}

// silu(z) in place, and its first and second derivatives.
QUORUM_INLINE void activate_twice(vec &z, vec &slope, vec &bend)
{
  const vec s = sigmoid(z);
  bend = s * (real(1) - s) * (real(2) + z * (real(1) - s - s));
  slope = s * (real(1) + z * (real(1) - s));
  z *= s;
}

// The network of one block, forward and backward; it ends with ∂E/∂c in m.mixed_gradient.
static void predict_block(const Net &net, const Memory &m, const Tape &t, const Scratch &s)
{
  const int n_1 = net.n_hidden_1, n_2 = net.n_hidden_2, n = net.n_mixed * LANE_VECTORS;
  const int n_own = net.n_channels * net.n_radial;
  for (int k = 0; k < HARMONICS * n_own * LANE_VECTORS; k++) t.density[k] = m.density[k];
  mix_apart(net, m, t.density, t.unscaled, m.mixed);
  for (int k = 0; k < n; k++) m.mixed[k] += m.shift[k];
  all_features(net, m.mixed, nullptr, t.features);
  multiply(n_1, n_features(net), net.linear, 1, n_1, t.features, t.sum_1, false);
  for (int k = 0; k < n_1 * LANE_VECTORS; k++) {
    m.hidden_1[k] = m.bias[k] + m.gate[k] * t.sum_1[k];
    activate_twice(m.hidden_1[k], m.slope_1[k], t.bend_1[k]);
  }
  multiply(n_2, n_1, net.weight_2, 1, n_2, m.hidden_1, m.hidden_2, false);
  for (int k = 0; k < n_2 * LANE_VECTORS; k++) {
    m.hidden_2[k] += net.bias_2[k / LANE_VECTORS];
    activate_twice(m.hidden_2[k], m.slope_2[k], t.bend_2[k]);
    s.of_sum_2[k] = m.slope_2[k] * net.heads[k / LANE_VECTORS];
  }
  multiply(1, n_2, net.heads, 0, 1, m.hidden_2, s.one_row, false);

  multiply(n_1, n_2, net.weight_2, n_2, 1, s.of_sum_2, t.of_hidden_1, false);
  for (int k = 0; k < n_1 * LANE_VECTORS; k++)
    m.gradient_1[k] = t.of_hidden_1[k] * m.slope_1[k] * m.gate[k];
  multiply(n_features(net), n_1, net.linear, n_1, 1, m.gradient_1, t.of_features, false);
  features_back(net, m.mixed, t.of_features, m.mixed_gradient);
}

// Takes the atoms of a lesson from `first` on, and puts their densities into m.density.
static void describe_block(const Net &net, const Lesson<real> &lesson, long first, int capacity,
                           const Memory &m, const Scratch &s, Centers &c)
{
  take_centers(lesson, first, s, c);
  const real *vectors = lesson.vectors_A + 3 * c.edges_before;
  for (int e = 0; e < capacity; e++) {
    const bool is_edge = e < c.block.n_edges;    // what fills the last vector must only be finite
    s.x_A[e] = is_edge ? vectors[3 * e] : 1.0;
    s.y_A[e] = is_edge ? vectors[3 * e + 1] : 1.0;
    s.z_A[e] = is_edge ? vectors[3 * e + 2] : 1.0;
  }
  Workspace<real> tables{};
  fill_tables(net, c.species, m, tables);
  radial_functions(net, c.block, m, capacity);
  densities(net, c.block, m, capacity, nullptr);
}

// Axes of the edge and of its gradient in each of the six components of a virial.
static const int VOIGT[6][2] = {{0, 0}, {1, 1}, {2, 2}, {1, 2}, {0, 2}, {0, 1}};

static void predict(const Net &net, const Lesson<real> &lesson)
{
  Allotment room{(char *) lesson.memory, 0};
  const Scratch s = scratch_of(net, lesson, room);
  const int n_own_vectors = net.n_channels * net.n_radial * HARMONIC_VECTORS;
  for (long first = 0; first < lesson.n_atoms; first += LANES) {
    const int capacity = edge_capacity(lesson, first);
    Memory m;
    const Tape t = tape_of(net, capacity, room, m);
    Centers c;
    describe_block(net, lesson, first, capacity, m, s, c);
    predict_block(net, m, t, s);
    Memory copy = m;    // `unmix` scales the gradient in its place, and `learn` needs it as it is
    copy.mixed_gradient = s.to_mixed;
    for (int k = 0; k < HARMONICS * net.n_mixed * LANE_VECTORS; k++)
      s.to_mixed[k] = m.mixed_gradient[k];
    unmix(net, copy);
    const real *vectors = lesson.vectors_A + 3 * c.edges_before;
    for (int a = 0; a < c.block.n_centers; a++) {
      if (a % WIDTH == 0) own_from_lanes(net, m, a / WIDTH);
      edge_gradients(net, c.block, m, capacity, a, m.own + a % WIDTH * n_own_vectors);
      const long atom = first + a, owner = lesson.owner[atom];
      double force[3] = {}, virial[6] = {};
      for (int e = c.first_edge[a]; e < c.first_edge[a + 1]; e++) {
        const double *g = s.gradient_eV_A + 3 * e;
        for (int d = 0; d < 3; d++) {
          force[d] += g[d];
          lesson.forces[d * lesson.n_atoms + lesson.second[c.edges_before + e]] -= real(g[d]);
        }
#pragma GCC unroll 6
        for (int v = 0; v < 6; v++) virial[v] -= vectors[3 * e + VOIGT[v][0]] * g[VOIGT[v][1]];
      }
      lesson.energies[owner] += ((const real *) s.one_row)[a];
      for (int d = 0; d < 3; d++) lesson.forces[d * lesson.n_atoms + atom] += real(force[d]);
      for (int v = 0; v < 6; v++) lesson.virials[6 * owner + v] += real(virial[v]);
    }
  }
}

// Adds Σ_lanes rows ⊗ columns to `sums`, which has (pieces of the columns, rows, LANES).
static void add_outer(int n_rows, const vec *rows, int n_columns, const vec *columns,
                      const Scratch &s, vec *sums)
{
  for (int first = 0; first < n_columns; first += LANES, sums += long(n_rows) * LANE_VECTORS) {
    for (int part = 0; part < LANE_VECTORS; part++)
      for (int group = 0; group < LANE_VECTORS; group++) {
        vec square[WIDTH];
#pragma GCC unroll 16
        for (int i = 0; i < WIDTH; i++) {
          const int column = first + part * WIDTH + i;
          square[i] = column < n_columns ? columns[column * LANE_VECTORS + group] : vec{};
        }
        transpose(square);
#pragma GCC unroll 16
        for (int a = 0; a < WIDTH; a++)
          s.turned[(group * WIDTH + a) * LANE_VECTORS + part] = square[a];
      }
    multiply(n_rows, LANES, (const real *) rows, LANES, 1, s.turned, sums, true);
  }
}

// Writes sums of `add_outer` as a matrix (rows, columns).
static void write_outer(int n_rows, int n_columns, const vec *sums, real *matrix)
{
  for (int first = 0; first < n_columns; first += LANES)
    for (int row = 0; row < n_rows; row++, sums += LANE_VECTORS)
      for (int k = 0; k < LANES && first + k < n_columns; k++)
        matrix[long(row) * n_columns + first + k] = ((const real *) sums)[k];
}

static void write_matrices(const Net &net, const Scratch &s, const Slopes<real> &to)
{
  const int n_own = net.n_channels * net.n_radial;
  for (int l = 0; l < 4; l++)
    write_outer(n_own, net.n_mixed, s.to_mixing + l * pieces(net.n_mixed) * n_own * LANE_VECTORS,
                to.mixing + long(l) * n_own * net.n_mixed);
  write_outer(n_features(net), net.n_hidden_1, s.to_weight_1, to.weight_1);
  write_outer(net.n_hidden_1, net.n_hidden_2, s.to_weight_2, to.weight_2);
}

// Adds each lane of a row to table[stride · element of the lane]; a stride of 0 sums all lanes.
QUORUM_INLINE void add_lanes(const vec *row, const int *species, long stride, int n_species,
                             real *table)
{
  if (stride && n_species > 1) {
    for (int a = 0; a < LANES; a++) table[species[a] * stride] += ((const real *) row)[a];
    return;
  }
  const vec both = row[0] + row[1];
  real sum = 0;
  for (int i = 0; i < WIDTH; i++) sum += both[i];
  *table += sum;
}

// Slopes by the weights of one block, whose moved density is in m.density. `to_energies` is a row.
static void learn_block(const Net &net, const Memory &m, const Tape &t, const Scratch &s,
                        const int *species, const vec *to_energies, const Slopes<real> &to)
{
  const int n_1 = net.n_hidden_1, n_2 = net.n_hidden_2, n_q = net.n_mixed, n = n_q * LANE_VECTORS;
  const int n_own = net.n_channels * net.n_radial, n_all = n_features(net), kinds = net.n_species;
  mix_apart(net, m, m.density, s.moved_unscaled, s.moved_mixed);
  all_features(net, m.mixed, s.moved_mixed, s.moved_features);
  multiply(n_1, n_all, net.linear, 1, n_1, s.moved_features, s.moved_sum_1, false);
  for (int k = 0; k < n_1 * LANE_VECTORS; k++)
    s.moved_hidden_1[k] = m.slope_1[k] * m.gate[k] * s.moved_sum_1[k];
  multiply(n_2, n_1, net.weight_2, 1, n_2, s.moved_hidden_1, s.to_sum_2, false);

  vec row[LANE_VECTORS];
  for (int h = 0; h < n_2; h++) {
    for (int v = 0, k = h * LANE_VECTORS; v < LANE_VECTORS; v++, k++) {
      const vec moved = s.to_sum_2[k];
      row[v] = to_energies[v] * m.hidden_2[k] + m.slope_2[k] * moved;
      s.of_sum_2[k] = m.slope_2[k] * net.heads[h];
      s.to_sum_2[k] = to_energies[v] * s.of_sum_2[k] + t.bend_2[k] * moved * net.heads[h];
    }
    add_lanes(row, species, 0, kinds, to.head + h);
    add_lanes(s.to_sum_2 + h * LANE_VECTORS, species, 0, kinds, to.bias_2 + h);
  }
  add_outer(n_1, m.hidden_1, n_2, s.to_sum_2, s, s.to_weight_2);
  add_outer(n_1, s.moved_hidden_1, n_2, s.of_sum_2, s, s.to_weight_2);

  multiply(n_1, n_2, net.weight_2, n_2, 1, s.to_sum_2, s.to_sum_1, false);
  for (int h = 0; h < n_1; h++) {
    vec to_bias[LANE_VECTORS];
    for (int v = 0, k = h * LANE_VECTORS; v < LANE_VECTORS; v++, k++) {
      const vec moved = s.moved_sum_1[k] * t.of_hidden_1[k];
      to_bias[v] = m.slope_1[k] * s.to_sum_1[k] + t.bend_1[k] * m.gate[k] * moved;
      row[v] = to_bias[v] * t.sum_1[k] + m.slope_1[k] * moved;
      s.to_sum_1[k] = to_bias[v] * m.gate[k];
    }
    add_lanes(to_bias, species, n_1, kinds, to.bias_1 + h);
    add_lanes(row, species, n_1, kinds, to.gate + h);
  }
  add_outer(n_all, t.features, n_1, s.to_sum_1, s, s.to_weight_1);
  add_outer(n_all, s.moved_features, n_1, m.gradient_1, s, s.to_weight_1);

  multiply(n_all, n_1, net.linear, n_1, 1, s.to_sum_1, s.to_features, false);
  features_back(net, m.mixed, s.to_features, s.to_mixed);
  add_products_back(net, s.moved_mixed, t.of_features, s.to_mixed);
  for (int q = 0; q < n_q; q++)
    add_lanes(s.to_mixed + q * LANE_VECTORS, species, n_q, kinds, to.shift + q);
  for (int l = 0; l < 4; l++) {
    for (int q = 0; q < n_q; q++) {
      for (int v = 0; v < LANE_VECTORS; v++) {
        const vec scale = m.scale[l * n + q * LANE_VECTORS + v];
        row[v] = vec{};
        for (int lm = l * l; lm < (l + 1) * (l + 1); lm++) {
          const int k = lm * n + q * LANE_VECTORS + v;
          row[v] += s.to_mixed[k] * t.unscaled[k] + m.mixed_gradient[k] * s.moved_unscaled[k];
          s.to_mixed[k] *= scale;
          s.moved_mixed[k] = m.mixed_gradient[k] * scale;    // from here on ∂E/∂unscaled
        }
      }
      add_lanes(row, species, 4 * n_q, kinds, to.scale + l * n_q + q);
    }
    vec *sums = s.to_mixing + l * pieces(n_q) * n_own * LANE_VECTORS;
    for (int lm = l * l; lm < (l + 1) * (l + 1); lm++) {
      add_outer(n_own, t.density + lm * n_own * LANE_VECTORS, n_q, s.to_mixed + lm * n, s, sums);
      add_outer(n_own, m.density + lm * n_own * LANE_VECTORS, n_q, s.moved_mixed + lm * n, s, sums);
    }
  }
}

static void learn(const Net &net, const Lesson<real> &lesson, const Slopes<real> &to)
{
  Allotment room{(char *) lesson.memory, 0};
  const Scratch s = scratch_of(net, lesson, room);
  for (vec *sum = s.to_mixing; sum < (vec *) (room.start + room.used); sum++) *sum = vec{};
  for (long first = 0; first < lesson.n_atoms; first += LANES) {
    const int capacity = edge_capacity(lesson, first);
    Memory m;
    const Tape t = tape_of(net, capacity, room, m);
    Centers c;
    take_centers(lesson, first, s, c);
    vec to_energies[LANE_VECTORS] = {};
    for (int a = 0; a < c.block.n_centers; a++) {
      const long atom = first + a, owner = lesson.owner[atom];
      to_energies[a / WIDTH][a % WIDTH] = lesson.energies[owner];
      for (int e = c.first_edge[a]; e < c.first_edge[a + 1]; e++) {
        const long edge = c.edges_before + e;
        real along[3];
#pragma GCC unroll 3
        for (int d = 0; d < 3; d++) {
          const real *to_forces = lesson.forces + d * lesson.n_atoms;
          along[d] = to_forces[atom] - to_forces[lesson.second[edge]];
        }
#pragma GCC unroll 6
        for (int v = 0; v < 6; v++)
          along[VOIGT[v][1]] -= lesson.vectors_A[3 * edge + VOIGT[v][0]] * lesson.virials[6 * owner + v];
        for (int d = 0; d < 3; d++) s.directions[3 * e + d] = along[d];
      }
    }
    densities(net, c.block, m, capacity, s.directions);
    learn_block(net, m, t, s, c.species, to_energies, to);
  }
  write_matrices(net, s, to);
}
