// The weights of the built-in potential in the order in which the kernels read them.

#include "gpu/engine.h"

namespace quorum::gpu {

namespace {

// Returns a tensor (rows, columns) as a function that is 0 beyond them.
auto as_table(const double *values, int n_rows, int n_columns)
{
  return [=](int r, int c) { return r < n_rows && c < n_columns ? values[r * n_columns + c] : 0.0; };
}

}    // namespace

// Returns where `network` has the feature c_q c_partner of an angular momentum.
int Engine::place_of_product(int l, int q, int partner) const
{
  if (q / 4 < partner / 4) std::swap(q, partner);
  const int k = l * z_.squares + square(q / 4, partner / 4, z_.mixed / 4);
  return z_.mixed + 16 * k + q % 4 * 4 + partner % 4;
}

void Engine::upload_network(const DensityParameters &p)
{
  const int S = p.n_species, Q = p.n_mixed, P = p.n_partners, H1 = p.n_hidden_1, H2 = p.n_hidden_2,
            K = p.n_members, C = z_.channels, M = z_.mixed;
  const auto table = [&](float *&to, int n_rows, int n_columns, auto value) {
    std::vector<float> packed(n_rows * n_columns);
    for (size_t k = 0; k < packed.size(); k++) packed[k] = value(k / n_columns, k % n_columns);
    upload(to, packed);
  };
  const auto matrix = [&](float *&to, int n_rows, int n_columns, auto value) {    // see `multiply`
    table(to, n_rows / 8, 8 * n_columns, [&](int r, int c) { return value(8 * r + c % 8, c / 8); });
  };
  const auto by_element = embedded_mixing(p);
  const auto mixing = [&](int l, int channel, int q) {
    const double *own = &by_element[size_t(l * S + channel / z_.radial) * p.n_radial * Q];
    return as_table(own, p.n_radial, Q)(channel % z_.radial, q) * std::sqrt(2 / p.cutoff_A);
  };
  std::vector<double> folded(z_.features * H1);
  for (int f = 0; f < Q + 4 * Q * P; f++) {
    const int to = f < Q ? f : place_of_product((f - Q) / P / Q, (f - Q) / P % Q, (f - Q) % P);
    for (int h = 0; h < H1; h++) folded[to * H1 + h] += p.weight_1[f * H1 + h];
  }
  const auto layer_1 = as_table(folded.data(), z_.features, H1);
  const auto layer_2 = as_table(p.weight_2.data(), H1, H2);
  const auto mean = as_table(p.mean_weight.data(), 1, H2);
  const auto deviations = as_table(p.deviation_weight.data(), H2, K);
  matrix(s_.mixing, 4 * C, M, [&](int r, int q) { return mixing(r / C, r % C, q); });
  matrix(s_.mixing_back, 4 * M, C, [&](int r, int c) { return mixing(r / M, c, r % M); });
  matrix(s_.layer_1, z_.features, z_.hidden_1, layer_1);
  matrix(s_.layer_1_back, z_.hidden_1, z_.features, [&](int h, int f) { return layer_1(f, h); });
  matrix(s_.layer_2, z_.hidden_1, z_.hidden_2, layer_2);
  matrix(s_.layer_2_back, z_.hidden_2, z_.hidden_1, [&](int g, int h) { return layer_2(h, g); });
  matrix(s_.heads, z_.hidden_2, z_.heads,
         [&](int h, int k) { return k == K ? mean(0, h) : deviations(h, k); });
  table(s_.scale, 4 * S, M, as_table(p.scale.data(), 4 * S, Q));
  table(s_.shift, S, M, as_table(p.shift.data(), S, Q));
  table(s_.gate, S, z_.hidden_1, as_table(p.gate.data(), S, H1));
  table(s_.bias_1, S, z_.hidden_1, as_table(p.bias_1.data(), S, H1));
  table(s_.bias_2, 1, z_.hidden_2, as_table(p.bias_2.data(), 1, H2));
  table(s_.cotangent, 1, z_.hidden_2, mean);
  table(s_.pairs, S * S, 4, [&](int k, int column) {
    const double width_A = p.pair_outer[k] - p.pair_inner[k];
    return std::array{p.pair_strength[k], 1 / p.pair_length[k], p.pair_inner[k], 1 / width_A}[column];
  });
  s_.core = float(*std::max_element(p.pair_outer.begin(), p.pair_outer.end()));
  for (int a = 0; a < S; a++) {
    const auto own = p.deviation_shift.begin() + a * K;
    shifts_eV_.insert(shifts_eV_.end(), own, own + K);
    shifts_eV_.push_back(p.reference_eV[a] + p.mean_shift[a]);
  }
}

// Lists the derivative by each weight, in the order of density/remainders.h. The remainders of `p`
// are those of the whole file, whose columns for other elements are passed over.
void Engine::upload_remainders(const DensityParameters &p)
{
  const int Q = p.n_mixed, H1 = p.n_hidden_1, H2 = p.n_hidden_2, M = z_.mixed;
  const Kept at = z_.kept;
  const size_t n_weights = p.remainder_weights.size() / size_t(p.n_members);
  std::vector<Term> terms;
  std::vector<float> changes;    // (terms, members)
  size_t column = 0;
  double factor = std::sqrt(2 / p.cutoff_A);    // which the density lacks
  const auto add = [&](int n, Term term, int left_step = 0, bool is_used = true) {
    for (int k = 0; k < n; k++, column++, term.right++, term.left += left_step) {
      if (!is_used) continue;
      terms.push_back(term);
      for (int m = 0; m < p.n_members; m++)
        changes.push_back(float(factor * p.remainder_weights.at(m * n_weights + column)));
    }
  };
  const auto &elements = p.species_of_file;    // −1 for those that are not in use
  for (int l = 0; l < 4; l++)
    for (const int a : elements)
      for (int n = 0; n < p.n_radial; n++) {
        const int density = at.density + l * l * z_.channels + a * z_.radial + n;
        add(Q, {density, at.of_unscaled + l * l * M, -1, 2 * l + 1, z_.channels}, 0, a >= 0);
      }
  factor = 1.0;
  for (const int a : elements)
    for (int l = 0; l < 4; l++)
      add(Q, {at.unscaled + l * l * M, at.of_mixed + l * l * M, a, 2 * l + 1, M}, 1, a >= 0);
  for (const int a : elements) add(Q, {at.one, at.of_mixed, a}, 0, a >= 0);
  for (int q = 0; q < Q; q++) add(H1, {at.features + q, at.of_sum_1});
  for (int l = 0; l < 4; l++)
    for (int partner = 0; partner < p.n_partners; partner++)
      for (int q = partner; q < Q; q++)
        add(H1, {at.features + place_of_product(l, q, partner), at.of_sum_1});
  for (const int a : elements) add(H1, {at.sum_1, at.of_bias_1, a}, 1, a >= 0);
  for (const int a : elements) add(H1, {at.one, at.of_bias_1, a}, 0, a >= 0);
  for (int h = 0; h < H1; h++) add(H2, {at.hidden_1 + h, at.of_sum_2});
  add(H2, {at.one, at.of_sum_2});
  add(H2, {at.one, at.hidden_2});
  for (const int a : elements) add(1, {at.one, at.one, a}, 0, a >= 0);
  need(column == n_weights, "the number of its members' weights is unexpected");

  s_.n_weights = padded(int(terms.size()), 32 * WARPS);
  terms.resize(s_.n_weights, Term{0, 0, -1, 0});
  changes.resize(terms.size() * p.n_members);
  const auto &head = p.remainder_head.empty() ? p.mean_weight : p.remainder_head;
  std::vector<float> padded_head(head.begin(), head.end());
  padded_head.resize(z_.hidden_2);
  upload(s_.terms, terms);
  upload(s_.changes, changes);
  upload(remainder_head_, padded_head);
}

}    // namespace quorum::gpu
