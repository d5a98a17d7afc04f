// Bond order: Q_l, LOCAL_Q_l and LOCAL_AVERAGE. Steinhardt, Nelson & Ronchetti, PRB 28, 784 (1983);
// LOCAL_AVERAGE: Lechner & Dellago, JCP 129, 114707 (2008).

#include "order/evaluate.h"

#include <cmath>
#include <numeric>
#include <tuple>

namespace quorum::order {

namespace {

// Real spherical harmonics of directions, and the gradient of a sum of them.
class Harmonics {
 public:
  // Polynomials in z of m = 0 … l: N dᵐP_l/dzᵐ, from P_l = Σ_k (-1)ᵏ (2l - 2k)! z^(l - 2k) /
  // (2ˡ k! (l - k)! (l - 2k)!).
  explicit Harmonics(int degree) : of_m_(size_t(degree) + 1)
  {
    const double pi = 4.0 * std::atan(1.0);
    std::vector<double> p(size_t(degree) + 1, 0.0);
    for (int k = 0; 2 * k <= degree; k++)
      p[size_t(degree - 2 * k)] = (k % 2 ? -1.0 : 1.0) * factorial(2 * degree - 2 * k) /
          (std::pow(2.0, degree) * factorial(k) * factorial(degree - k) * factorial(degree - 2 * k));
    for (int m = 0; m <= degree; m++) {
      const double norm = std::sqrt((2 * degree + 1) / (4 * pi) * factorial(degree - m) /
                                    factorial(degree + m)) * (m ? std::sqrt(2.0) : 1.0);
      for (const double c : p) of_m_[size_t(m)].push_back(norm * c);
      p = derivative(p);
    }
    for (const auto &polynomial : of_m_) slopes_.push_back(derivative(polynomial));
    c_ = s_ = std::vector<double>(of_m_.size());
  }

  // m = 0, then cosine and sine of m = 1 … l. They turn into PLUMED's complex ones by a unitary
  // matrix: norms and scalar products are equal.
  void evaluate(const double *vector, double length, double *y)
  {
    const double z = vector[2] / length;
    azimuth(vector, length);
    y[0] = value(of_m_[0], z);
    for (size_t m = 1; m < of_m_.size(); m++) {
      const double q = value(of_m_[m], z);
      y[2 * m - 1] = q * c_[m];
      y[2 * m] = q * s_[m];
    }
  }

  // Gradient of Σ_m weights[m] Y_m with respect to the vector.
  void gradient_of_sum(const double *vector, double length, const double *weights, double *gradient)
  {
    const double u[3] = {vector[0] / length, vector[1] / length, vector[2] / length};
    azimuth(vector, length);
    double slope[3] = {0.0, 0.0, weights[0] * value(slopes_[0], u[2])};
    for (size_t m = 1; m < of_m_.size(); m++) {
      const double q = double(m) * value(of_m_[m], u[2]), dq = value(slopes_[m], u[2]);
      const double a = weights[2 * m - 1], b = weights[2 * m];
      slope[0] += q * (a * c_[m - 1] + b * s_[m - 1]);
      slope[1] += q * (b * c_[m - 1] - a * s_[m - 1]);
      slope[2] += dq * (a * c_[m] + b * s_[m]);
    }
    // along the sphere only
    const double along = slope[0] * u[0] + slope[1] * u[1] + slope[2] * u[2];
    for (int d = 0; d < 3; d++) gradient[d] = (slope[d] - along * u[d]) / length;
  }

 private:
  static double factorial(int n) { return n < 2 ? 1.0 : n * factorial(n - 1); }
  static std::vector<double> derivative(const std::vector<double> &p)
  {
    std::vector<double> result;
    for (size_t k = 1; k < p.size(); k++) result.push_back(double(k) * p[k]);
    return result;
  }
  static double value(const std::vector<double> &p, double z)
  {
    double sum = 0.0;
    for (size_t k = p.size(); k-- > 0;) sum = sum * z + p[k];
    return sum;
  }
  // Real and imaginary parts of (x + iy)ᵐ.
  void azimuth(const double *vector, double length)
  {
    const double x = vector[0] / length, y = vector[1] / length;
    c_[0] = 1.0;
    s_[0] = 0.0;
    for (size_t m = 1; m < c_.size(); m++) {
      c_[m] = x * c_[m - 1] - y * s_[m - 1];
      s_[m] = x * s_[m - 1] + y * c_[m - 1];
    }
  }

  std::vector<std::vector<double>> of_m_, slopes_;
  std::vector<double> c_, s_;
};

double dot(const double *a, const double *b, size_t width)
{
  return std::inner_product(a, a + width, b, 0.0);
}

// Coordination number s_i = Σ_j σ, with weights σ(r) that fall off with the distance. It is the base of
// all other sums over neighbours.
class Contacts : public Evaluated {
 public:
  Contacts(const Colvar &colvar, Scene given) :
      Evaluated(std::move(given)), weights(bonds().size()), weight_slopes(bonds().size())
  {
    for (size_t e = 0; e < weights.size(); e++)
      std::tie(weights[e], weight_slopes[e]) = colvar.contact.at(bonds().lengths[e]);
    values = coordination = by_atom(1, weights, weights);
    inverse = coordination;
    for (double &x : inverse) x = x > 0 ? 1 / x : 0.0;
  }

  Array backward() override
  {
    const auto &pairs = bonds();
    Array gradient(3 * pairs.size(), 0.0);
    for (size_t e = 0; e < pairs.size(); e++)
      add_along(e, weight_slopes[e] * (first_counts(e) * slopes[size_t(pairs.first[e])] +
                                       second_counts(e) * slopes[size_t(pairs.second[e])]), gradient);
    return gradient;
  }

 protected:
  // Sums, for each atom, the numbers of its neighbours, times a factor for either end of a pair.
  Array of_others(const Array &numbers, const Array &at_first, const Array &at_second) const
  {
    const auto &pairs = bonds();
    const size_t n = numbers.size() / scene.n_atoms;
    Array result(numbers.size(), 0.0);
    for (size_t e = 0; e < pairs.size(); e++) {
      const size_t a = n * size_t(pairs.first[e]), b = n * size_t(pairs.second[e]);
      for (size_t k = 0; k < n; k++) {
        result[a + k] += at_first[e] * numbers[b + k];
        result[b + k] += at_second[e] * numbers[a + k];
      }
    }
    scene.team->sum(result);
    return result;
  }
  // Adds to the gradient of a pair a vector along it, of the length `slope`.
  void add_along(size_t e, double slope, Array &gradient) const
  {
    const auto &pairs = bonds();
    for (size_t d = 0; d < 3; d++)
      gradient[3 * e + d] += slope / pairs.lengths[e] * pairs.vectors[3 * e + d];
  }

  Array weights, weight_slopes, coordination, inverse;
};

// s_i = |Σ_j σ Y_lm| / Σ_j σ; vectors q_i = Σ_j σ Y_lm / Σ_j σ.
class Steinhardt : public Contacts {
 public:
  Steinhardt(const Colvar &colvar, Scene given) :
      Contacts(colvar, std::move(given)), n(2 * size_t(colvar.degree) + 1),
      harmonics_(colvar.degree), y_(n * bonds().size())
  {
    const auto &pairs = bonds();
    for (size_t e = 0; e < pairs.size(); e++)
      harmonics_.evaluate(&pairs.vectors[3 * e], pairs.lengths[e], &y_[n * e]);
    auto weighted = y_;
    for (size_t k = 0; k < weighted.size(); k++) weighted[k] *= weights[k / n];
    units = vectors = by_atom(n, weighted, weighted);
    for (size_t i = 0; i < scene.n_atoms; i++) {
      norms.push_back(std::sqrt(dot(&units[n * i], &units[n * i], n)));
      for (size_t k = n * i; k < n * (i + 1); k++) {
        units[k] = norms[i] > 0 ? units[k] / norms[i] : 0.0;
        vectors[k] *= inverse[i];
      }
      values[i] = norms[i] * inverse[i];
    }
    sum_slopes = vector_slopes = Array(units.size(), 0.0);
  }

  double component(const Component &component) const override
  {
    if (component.kind != Component::VMEAN && component.kind != Component::VSUM)
      return Evaluated::component(component);
    const auto sum = together(component);
    return std::sqrt(dot(sum.data(), sum.data(), n));
  }

  void pull(const Component &component, double slope) override
  {
    if (component.kind != Component::VMEAN && component.kind != Component::VSUM) {
      Evaluated::pull(component, slope);
      return;
    }
    const auto sum = together(component);
    const double norm = std::sqrt(dot(sum.data(), sum.data(), n));
    if (norm == 0) return;
    const double factor = slope / norm * share(component);
    for (const int i : scene.centres)
      for (size_t k = 0; k < n; k++) vector_slopes[n * size_t(i) + k] += factor * sum[k];
  }

  Array backward() override
  {
    const auto &pairs = bonds();
    Array to_sums(sum_slopes), to_coordination(scene.n_atoms);
    for (size_t i = 0; i < scene.n_atoms; i++) {
      for (size_t k = n * i; k < n * (i + 1); k++)
        to_sums[k] += inverse[i] * (slopes[i] * units[k] + vector_slopes[k]);
      to_coordination[i] =
          -inverse[i] * (slopes[i] * values[i] + dot(&vector_slopes[n * i], &vectors[n * i], n));
    }
    Array gradient(3 * pairs.size()), w(n);
    for (size_t e = 0; e < pairs.size(); e++) {
      const size_t a = size_t(pairs.first[e]), b = size_t(pairs.second[e]);
      for (size_t k = 0; k < n; k++)
        w[k] = first_counts(e) * to_sums[n * a + k] + second_counts(e) * to_sums[n * b + k];
      harmonics_.gradient_of_sum(&pairs.vectors[3 * e], pairs.lengths[e], w.data(),
                                 &gradient[3 * e]);
      for (size_t d = 0; d < 3; d++) gradient[3 * e + d] *= weights[e];
      const double slope = dot(w.data(), &y_[n * e], n) + first_counts(e) * to_coordination[a] +
          second_counts(e) * to_coordination[b];
      add_along(e, slope * weight_slopes[e], gradient);
    }
    return gradient;
  }

  const size_t n;    // numbers per vector
  Array units, vectors, norms, sum_slopes, vector_slopes;

 private:
  Array together(const Component &component) const
  {
    Array sum(n, 0.0);
    for (const int i : scene.centres)
      for (size_t k = 0; k < n; k++) sum[k] += vectors[n * size_t(i) + k];
    for (double &x : sum) x *= share(component);
    return sum;
  }

  Harmonics harmonics_;
  Array y_;
};

// s_i = Σ_j σ u_i·u_j / Σ_j σ, with u the unit vector along q.
class LocalSteinhardt : public Contacts {
 public:
  LocalSteinhardt(const Colvar &colvar, Scene given, Steinhardt &of) :
      Contacts(colvar, std::move(given)), of_(of), products_(bonds().size())
  {
    const auto &pairs = bonds();
    Array weighted(weights);
    for (size_t e = 0; e < pairs.size(); e++) {
      products_[e] = dot(&of_.units[of_.n * size_t(pairs.first[e])],
                         &of_.units[of_.n * size_t(pairs.second[e])], of_.n);
      weighted[e] *= products_[e];
    }
    values = by_atom(1, weighted, weighted);
    for (size_t i = 0; i < scene.n_atoms; i++) values[i] *= inverse[i];
  }

  Array backward() override
  {
    const auto &pairs = bonds();
    Array gradient(3 * pairs.size(), 0.0), factors(weights);
    for (size_t e = 0; e < pairs.size(); e++) {
      const size_t a = size_t(pairs.first[e]), b = size_t(pairs.second[e]);
      const double first = first_counts(e) * slopes[a] * inverse[a];
      const double second = second_counts(e) * slopes[b] * inverse[b], total = first + second;
      factors[e] *= total;
      const double values_too = first * values[a] + second * values[b];
      add_along(e, (total * products_[e] - values_too) * weight_slopes[e], gradient);
    }
    const auto to_units = of_others(of_.units, factors, factors);
    const size_t n = of_.n;
    for (size_t i = 0; i < scene.n_atoms; i++) {
      if (!(of_.norms[i] > 0)) continue;
      const double along = dot(&to_units[n * i], &of_.units[n * i], n);
      for (size_t k = n * i; k < n * (i + 1); k++)
        of_.sum_slopes[k] += (to_units[k] - along * of_.units[k]) / of_.norms[i];
    }
    return gradient;
  }

 private:
  Steinhardt &of_;
  Array products_;
};

// s_i = |v_i + Σ_j σ v_j| / (1 + Σ_j σ) of vectors, or the same of values, without the norm.
class LocalAverage : public Contacts {
 public:
  LocalAverage(const Colvar &colvar, Scene given, Evaluated &of) :
      Contacts(colvar, std::move(given)), of_(of), vectors_(dynamic_cast<Steinhardt *>(&of)),
      source_(vectors_ ? vectors_->vectors : of.values), n_(vectors_ ? vectors_->n : 1),
      forward_(weights), backward_(weights), directions_(source_.size(), 1.0)
  {
    for (size_t e = 0; e < weights.size(); e++) {
      forward_[e] *= first_counts(e);
      backward_[e] *= second_counts(e);
    }
    averages_ = of_others(source_, forward_, backward_);
    for (size_t k = 0; k < averages_.size(); k++)
      averages_[k] = (source_[k] + averages_[k]) / (1 + coordination[k / n_]);
    for (const int centre : scene.centres) {
      const size_t i = size_t(centre);
      values[i] = averages_[n_ * i];
      if (!vectors_) continue;
      values[i] = std::sqrt(dot(&averages_[n_ * i], &averages_[n_ * i], n_));
      for (size_t k = n_ * i; k < n_ * (i + 1); k++)
        directions_[k] = values[i] > 0 ? averages_[k] / values[i] : 0.0;
    }
  }

  Array backward() override
  {
    const auto &pairs = bonds();
    Array to_sums(directions_), to_coordination(scene.n_atoms), gradient(3 * pairs.size(), 0.0);
    for (size_t k = 0; k < to_sums.size(); k++) {
      to_sums[k] *= slopes[k / n_] / (1 + coordination[k / n_]);
      to_coordination[k / n_] -= to_sums[k] * averages_[k];
    }
    for (size_t e = 0; e < pairs.size(); e++) {
      const size_t a = size_t(pairs.first[e]), b = size_t(pairs.second[e]);
      const double first = to_coordination[a] + dot(&to_sums[n_ * a], &source_[n_ * b], n_);
      const double second = to_coordination[b] + dot(&to_sums[n_ * b], &source_[n_ * a], n_);
      add_along(e, (first_counts(e) * first + second_counts(e) * second) * weight_slopes[e], gradient);
    }
    const auto more = of_others(to_sums, backward_, forward_);
    auto &to_source = vectors_ ? vectors_->vector_slopes : of_.slopes;
    for (size_t k = 0; k < more.size(); k++) to_source[k] += to_sums[k] + more[k];
    return gradient;
  }

 private:
  Evaluated &of_;
  Steinhardt *vectors_;
  const Array &source_;
  size_t n_;    // numbers per atom
  Array forward_, backward_;    // weights where the first (second) atom is the centre, else 0
  Array directions_, averages_;
};

}    // namespace

std::unique_ptr<Evaluated> evaluate_bond_order(const Colvar &colvar, Scene scene, Evaluated *of)
{
  if (colvar.kind == Colvar::COORDINATION)
    return std::make_unique<Contacts>(colvar, std::move(scene));
  if (colvar.kind == Colvar::STEINHARDT)
    return std::make_unique<Steinhardt>(colvar, std::move(scene));
  if (colvar.kind == Colvar::LOCAL_STEINHARDT)
    return std::make_unique<LocalSteinhardt>(colvar, std::move(scene),
                                             static_cast<Steinhardt &>(*of));
  return std::make_unique<LocalAverage>(colvar, std::move(scene), *of);
}

}    // namespace quorum::order
