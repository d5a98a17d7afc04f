// Code for all order parameters, and FCCUBIC and ENVIRONMENTSIMILARITY. Angioletti-Uberti, Ceriotti,
// Lee & Finnis, PRB 81, 125416 (2010); Piaggi & Parrinello, JCP 150, 244119 (2019).

#include "order/evaluate.h"

#include <algorithm>
#include <cmath>

namespace quorum::order {

// Contribution of one centre's value to a component, and its slope.
static std::pair<double, double> part_of(const Component &component, double value)
{
  const bool less = component.kind == Component::LESS_THAN;
  if (!less && component.kind != Component::MORE_THAN) return {value, 1.0};
  const auto [step, slope] = component.step.at(value);
  return {less ? step : 1 - step, less ? slope : -slope};
}

double Evaluated::component(const Component &component) const
{
  double sum = 0.0;
  for (const int i : scene.centres) sum += part_of(component, values[size_t(i)]).first;
  return sum * share(component);
}

void Evaluated::pull(const Component &component, double slope)
{
  for (const int i : scene.centres)
    slopes[size_t(i)] += slope * share(component) * part_of(component, values[size_t(i)]).second;
}

Array Evaluated::by_atom(size_t n, const Array &at_first, const Array &at_second) const
{
  const auto &pairs = bonds();
  Array result(scene.n_atoms * n, 0.0);
  for (size_t e = 0; e < pairs.size(); e++) {
    double *a = &result[n * size_t(pairs.first[e])], *b = &result[n * size_t(pairs.second[e])];
    const double forward = first_counts(e), backward = second_counts(e);
    for (size_t k = 0; k < n; k++) {
      a[k] += forward * at_first[n * e + k];
      b[k] += backward * at_second[n * e + k];
    }
  }
  scene.team->sum(result);
  return result;
}

Array Evaluated::pulled(size_t n, const Array &per_atom, const Array &first,
                        const Array &second) const
{
  const auto &pairs = bonds();
  Array gradient(3 * pairs.size());
  for (size_t e = 0; e < pairs.size(); e++) {
    const double *a = &per_atom[n * size_t(pairs.first[e])];
    const double *b = &per_atom[n * size_t(pairs.second[e])];
    const double forward = first_counts(e), backward = second_counts(e);
    double total[3] = {0, 0, 0};
    for (size_t k = 0; k < n; k++)
      for (size_t d = 0; d < 3; d++)
        total[d] += forward * a[k] * first[3 * (n * e + k) + d] +
            backward * b[k] * second[3 * (n * e + k) + d];
    std::copy_n(total, 3, &gradient[3 * e]);
  }
  return gradient;
}

namespace {

// Multiplies every vector of an array by the matrix m, given row by row.
void turn(Array &vectors, const std::array<double, 9> &m)
{
  for (size_t k = 0; k < vectors.size(); k += 3) {
    const double x = vectors[k], y = vectors[k + 1], z = vectors[k + 2];
    for (size_t d = 0; d < 3; d++)
      vectors[k + d] = m[3 * d] * x + m[3 * d + 1] * y + m[3 * d + 2] * z;
  }
}

// s_i = Σ_j σ f / Σ_j σ, with f = a [(x⁴y⁴ + x⁴z⁴ + y⁴z⁴)/r⁸ - α x⁴y⁴z⁴/r¹²] + b, which is 1 for an
// fcc crystal along the axes and 0 for random directions.
class FccCubic : public Evaluated {
 public:
  FccCubic(const Colvar &colvar, Scene given) : Evaluated(std::move(given))
  {
    const auto &pairs = bonds();
    Array parts(2 * pairs.size()), vectors = pairs.vectors;
    gradients_.resize(6 * pairs.size());
    const auto &r = colvar.rotation;
    if (!r.empty()) turn(vectors, {r[0], r[1], r[2], r[3], r[4], r[5], r[6], r[7], r[8]});
    const double alpha = colvar.alpha;
    const double a = 80080 / (2717 + 16 * alpha), b = 16 * (alpha - 143) / (2717 + 16 * alpha);
    for (size_t e = 0; e < pairs.size(); e++) {
      const double *v = &vectors[3 * e], length = pairs.lengths[e];
      const auto [w, weight_slope] = colvar.contact.at(length);
      const double inverse = 1 / (length * length);
      double p[3], q[3];    // squares and fourth powers of the direction cosines
      for (size_t d = 0; d < 3; d++) {
        p[d] = v[d] * v[d] * inverse;
        q[d] = p[d] * p[d];
      }
      const double sum = q[0] + q[1] + q[2];
      const double others[3] = {q[1] * q[2], q[0] * q[2], q[0] * q[1]};
      const double two = others[0] + others[1] + others[2], three = q[0] * others[0];
      const double along = 2 * two - 3 * alpha * three, radial = weight_slope / length;
      const double f = a * (two - alpha * three) + b;
      parts[2 * e] = w * f;
      parts[2 * e + 1] = w;
      for (size_t d = 0; d < 3; d++) {
        const double slope = 4 * a * inverse * (p[d] * (sum - q[d] - alpha * others[d]) - along);
        gradients_[6 * e + d] = v[d] * (w * slope + f * radial);
        gradients_[6 * e + 3 + d] = v[d] * radial;
      }
    }
    if (!r.empty()) turn(gradients_, {r[0], r[3], r[6], r[1], r[4], r[7], r[2], r[5], r[8]});
    const auto sums = by_atom(2, parts, parts);
    inverse_.resize(scene.n_atoms);
    for (size_t i = 0; i < scene.n_atoms; i++) {
      inverse_[i] = sums[2 * i + 1] > 0 ? 1 / sums[2 * i + 1] : 0.0;
      values[i] = sums[2 * i] * inverse_[i];
    }
  }

  Array backward() override
  {
    Array to_sums(2 * scene.n_atoms);
    for (size_t i = 0; i < scene.n_atoms; i++) {
      to_sums[2 * i] = slopes[i] * inverse_[i];
      to_sums[2 * i + 1] = -to_sums[2 * i] * values[i];
    }
    return pulled(2, to_sums, gradients_, gradients_);
  }

 private:
  Array gradients_, inverse_;
};

// Gaussians around the reference vectors, as products of one factor for each axis. A crystal has few
// factors (fcc: 9 for 12 vectors), and the opposite vectors have the same ones.
class AxisFactors {
 public:
  AxisFactors(const Array &vectors, double sigma) : exponent_(-0.25 / (sigma * sigma))
  {
    for (size_t axis = 0; axis < 3; axis++) {
      for (const double sign : {1.0, -1.0})
        for (size_t k = axis; k < vectors.size(); k += 3)
          index_[axis].push_back(place(axis, sign * vectors[k] + 0.0));
      factor_[axis].resize(value_[axis].size());
    }
  }

  void set(const double *x)
  {
    for (size_t axis = 0; axis < 3; axis++)
      for (size_t k = 0; k < value_[axis].size(); k++) {
        const double away = x[axis] - value_[axis][k];
        factor_[axis][k] = std::exp(exponent_ * away * away);
      }
  }

  // Adds the Gaussian g of reference vector v = k (k + n: its opposite), and g v, to four numbers.
  void add(size_t k, double *moments) const
  {
    const size_t x = index_[0][k], y = index_[1][k], z = index_[2][k];
    const double value = factor_[0][x] * factor_[1][y] * factor_[2][z];
    moments[0] += value;
    moments[1] += value * value_[0][x];
    moments[2] += value * value_[1][y];
    moments[3] += value * value_[2][z];
  }

 private:
  size_t place(size_t axis, double value)
  {
    auto &known = value_[axis];
    const auto entry = std::find(known.begin(), known.end(), value);
    if (entry != known.end()) return size_t(entry - known.begin());
    known.push_back(value);
    return known.size() - 1;
  }

  double exponent_;
  Array value_[3], factor_[3];
  std::vector<size_t> index_[3];
};

// True if every environment is its own inverse: a pair then looks the same from either end.
bool is_even(const Environments &all)
{
  std::set<std::array<double, 4>> rows;
  const auto row = [&](size_t k, double sign) {
    const double *v = &all.vectors[3 * k];
    return std::array<double, 4>{double(all.environment[k]), sign * v[0] + 0.0, sign * v[1] + 0.0,
                                 sign * v[2] + 0.0};
  };
  for (size_t k = 0; k < all.environment.size(); k++) rows.insert(row(k, 1.0));
  for (size_t k = 0; k < all.environment.size(); k++)
    if (all.kinds[k] >= 0 || !rows.count(row(k, -1.0))) return false;
  return true;
}

// s_i = log Σ_k exp(λ s_ik) / λ, with s_ik = Σ_j Σ_v exp(-|r_ij - v|²/4σ²) / n for v of environment k.
class Similarity : public Evaluated {
 public:
  Similarity(const Colvar &colvar, Scene given) :
      Evaluated(std::move(given)), count_(size_t(colvar.environments.environment.back()) + 1)
  {
    const auto &pairs = bonds();
    const auto &all = colvar.environments;
    const size_t n = all.environment.size();
    even_ = is_even(all);
    const size_t size = pairs.size() * count_;
    Array at_first(size), at_second(even_ ? 0 : size), moments(4 * count_);
    first_.resize(3 * size);
    second_.resize(even_ ? 0 : 3 * size);
    AxisFactors factors(all.vectors, colvar.sigma);
    // PLUMED divides the sums of all environments by the number of the first one's neighbours
    const auto &of = all.environment;
    const double weight = 1.0 / double(std::count(of.begin(), of.end(), 0));
    const double slope = -0.5 * weight / (colvar.sigma * colvar.sigma);
    for (size_t e = 0; e < pairs.size(); e++) {
      const double *v = &pairs.vectors[3 * e];
      factors.set(v);
      // the second atom as the centre sees the opposite vector
      for (const bool turned : {false, true}) {
        if (turned && even_) break;
        const size_t other = size_t((turned ? pairs.first : pairs.second)[e]);
        const int kind = scene.kinds.empty() ? 0 : scene.kinds[other];
        std::fill(moments.begin(), moments.end(), 0.0);
        for (size_t k = 0; k < n; k++)
          if (all.kinds[k] < 0 || all.kinds[k] == kind)
            factors.add(turned ? n + k : k, &moments[4 * size_t(all.environment[k])]);
        for (size_t m = 0; m < count_; m++) {
          const double *moment = &moments[4 * m];
          (turned ? at_second : at_first)[count_ * e + m] = weight * moment[0];
          double *gradient = &(turned ? second_ : first_)[3 * (count_ * e + m)];
          for (size_t d = 0; d < 3; d++)
            gradient[d] = slope * (v[d] * moment[0] - moment[1 + d]);
        }
      }
    }
    add_up_environments(by_atom(count_, at_first, even_ ? at_first : at_second),
                        colvar.sharpness);
  }

  Array backward() override
  {
    auto per_atom = shares_;
    for (size_t k = 0; k < per_atom.size(); k++) per_atom[k] *= slopes[k / count_];
    return pulled(count_, per_atom, first_, even_ ? first_ : second_);
  }

 private:
  void add_up_environments(const Array &sums, double sharpness)
  {
    shares_.assign(sums.size(), 1.0);
    if (count_ == 1) {
      values = sums;
      return;
    }
    for (size_t i = 0; i < scene.n_atoms; i++) {
      const double *s = &sums[i * count_];
      double *share = &shares_[i * count_], total = 0.0;
      const double most = sharpness * *std::max_element(s, s + count_);
      for (size_t k = 0; k < count_; k++) total += share[k] = std::exp(sharpness * s[k] - most);
      for (size_t k = 0; k < count_; k++) share[k] /= total;
      values[i] = (std::log(total) + most) / sharpness;
    }
  }

  size_t count_;
  bool even_ = false;
  Array first_, second_, shares_;
};

}    // namespace

std::unique_ptr<Evaluated> evaluate_colvar(const Colvar &colvar, Scene scene, Evaluated *of)
{
  if (colvar.kind == Colvar::FCCUBIC) return std::make_unique<FccCubic>(colvar, std::move(scene));
  if (colvar.kind == Colvar::SIMILARITY)
    return std::make_unique<Similarity>(colvar, std::move(scene));
  return evaluate_bond_order(colvar, std::move(scene), of);
}

}    // namespace quorum::order
