// Part of density/block.inl: the gradient of the energy by all weights, which is `learn` for atoms that
// do not move. All blocks share one tape.

static unsigned long gradient_bytes(const Net &net, const Lesson<real> &lesson)
{
  Allotment room{nullptr, 0};
  Memory m;
  scratch_of(net, lesson, room);
  tape_of(net, most_edges(lesson), room, m);
  return room.used;
}

// Adds the gradient of one block, after `predict_block`. `counts` is 0 in lanes without an atom.
static void add_block_gradient(const Net &net, const Memory &m, const Tape &t, const Scratch &s,
                               const int *species, const vec *counts, const Slopes<real> &to)
{
  const int n_1 = net.n_hidden_1, n_2 = net.n_hidden_2, n_q = net.n_mixed, n = n_q * LANE_VECTORS;
  const int n_own = net.n_channels * net.n_radial, kinds = net.n_species;
  for (int k = 0; k < n_2 * LANE_VECTORS; k++) {
    m.hidden_2[k] *= counts[k % LANE_VECTORS];
    s.of_sum_2[k] *= counts[k % LANE_VECTORS];
  }
  for (int h = 0; h < n_2; h++) {
    add_lanes(m.hidden_2 + h * LANE_VECTORS, species, 0, kinds, to.head + h);
    add_lanes(s.of_sum_2 + h * LANE_VECTORS, species, 0, kinds, to.bias_2 + h);
  }
  add_outer(n_1, m.hidden_1, n_2, s.of_sum_2, s, s.to_weight_2);

  vec row[LANE_VECTORS], of_bias[LANE_VECTORS];
  for (int h = 0; h < n_1; h++) {
    for (int v = 0, k = h * LANE_VECTORS; v < LANE_VECTORS; v++, k++) {
      of_bias[v] = counts[v] * t.of_hidden_1[k] * m.slope_1[k];
      row[v] = of_bias[v] * t.sum_1[k];
      m.gradient_1[k] *= counts[v];
    }
    add_lanes(of_bias, species, n_1, kinds, to.bias_1 + h);
    add_lanes(row, species, n_1, kinds, to.gate + h);
  }
  add_outer(n_features(net), t.features, n_1, m.gradient_1, s, s.to_weight_1);

  for (int k = 0; k < n; k++) m.mixed_gradient[k] *= counts[k % LANE_VECTORS];
  for (int q = 0; q < n_q; q++)
    add_lanes(m.mixed_gradient + q * LANE_VECTORS, species, n_q, kinds, to.shift + q);
  for (int l = 0; l < 4; l++) {    // the density is 0 in lanes without an atom
    for (int q = 0; q < n_q; q++) {
      for (int v = 0, k = q * LANE_VECTORS; v < LANE_VECTORS; v++, k++) {
        row[v] = vec{};
        for (int lm = l * l; lm < (l + 1) * (l + 1); lm++) {
          row[v] += m.mixed_gradient[lm * n + k] * t.unscaled[lm * n + k];
          m.mixed_gradient[lm * n + k] *= m.scale[l * n + k];
        }
      }
      add_lanes(row, species, 4 * n_q, kinds, to.scale + l * n_q + q);
    }
    for (int lm = l * l; lm < (l + 1) * (l + 1); lm++)
      add_outer(n_own, t.density + lm * n_own * LANE_VECTORS, n_q, m.mixed_gradient + lm * n, s,
                s.to_mixing + l * pieces(n_q) * n_own * LANE_VECTORS);
  }
}

static void weight_gradient(const Net &net, const Lesson<real> &lesson, const Slopes<real> &to)
{
  Allotment room{(char *) lesson.memory, 0};
  const Scratch s = scratch_of(net, lesson, room);
  for (vec *sum = s.to_mixing; sum < (vec *) (room.start + room.used); sum++) *sum = vec{};
  const int capacity = most_edges(lesson);
  Memory m;
  const Tape t = tape_of(net, capacity, room, m);
  for (long first = 0; first < lesson.n_atoms; first += LANES) {
    Centers c;
    describe_block(net, lesson, first, capacity, m, s, c);
    predict_block(net, m, t, s);
    vec counts[LANE_VECTORS] = {};
    for (int a = 0; a < c.block.n_centers; a++) counts[a / WIDTH][a % WIDTH] = 1;
    add_block_gradient(net, m, t, s, c.species, counts, to);
  }
  write_matrices(net, s, to);
}

// Σ a b over n numbers. Terms cancel, so that short stretches are added in double precision.
static double dot(const real *a, const real *b, long n)
{
  constexpr long STRETCH = 32 * WIDTH;
  double total = 0.0;
  long k = 0;
  for (; k + STRETCH <= n; k += STRETCH) {
    vec sum[2] = {};
#pragma GCC unroll 32
    for (int v = 0; v < 32; v++) sum[v % 2] += load(a + k + v * WIDTH) * load(b + k + v * WIDTH);
    double part = 0.0;
    for (int i = 0; i < WIDTH; i++) part += sum[0][i] + sum[1][i];
    total += part;
  }
  for (; k < n; k++) total += double(a[k]) * b[k];
  return total;
}
