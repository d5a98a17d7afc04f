#include "learned/surrogate.h"

#include <algorithm>
#include <cmath>

namespace quorum::learned {

namespace {

constexpr float TRIPLET_SCALE = 0.05f;    // so that all weights have a similar size

// A number for each of up to WIDTH kinds.
template <int WIDTH> struct Row {
  Four parts[WIDTH / 4] = {};

  float operator[](int k) const { return reinterpret_cast<const float *>(parts)[k]; }
  void set(int k, float value) { parts[k / 4][k % 4] = value; }
  template <class Operation> static Row of(const Operation &operation)
  {
    Row result;
    for (int p = 0; p < WIDTH / 4; p++) result.parts[p] = operation(p);
    return result;
  }
  Row operator+(const Row &other) const { return of([&](int p) { return parts[p] + other.parts[p]; }); }
  Row operator-(const Row &other) const { return of([&](int p) { return parts[p] - other.parts[p]; }); }
  Row operator*(const Row &other) const { return of([&](int p) { return parts[p] * other.parts[p]; }); }
  Row operator*(float factor) const { return of([&](int p) { return parts[p] * factor; }); }
  void operator+=(const Row &other) { *this = *this + other; }
  float sum() const
  {
    Four all = {};
    for (const auto &part : parts) all += part;
    return (all[0] + all[2]) + (all[1] + all[3]);
  }
};

template <int WIDTH> class SurrogateOfWidth final : public Surrogate {
  using Values = Row<WIDTH>;
  using Matrix = std::array<Values, WIDTH>;

 public:
  explicit SurrogateOfWidth(int n_kinds) : n_kinds_(n_kinds), n_pairs_(n_kinds * (n_kinds - 1) / 2)
  {
    for (int a = 0; a < WIDTH; a++) unit_[a].set(a, 1.0f);
  }

  int n_weights() const override { return first_of_triplets(n_kinds_); }
  const std::vector<int> &kinds() const override { return kinds_; }

  void set_weights(const std::vector<double> &weights_eV) override
  {
    const auto &splines = splines_of_bins();
    for (int a = 0; a < n_kinds_; a++) {
      for (int d = 0; d < N_DESCRIPTORS; d++) f_eV_[d].set(a, float(weights_eV[a * N_DESCRIPTORS + d]));
      for (int b = 0; b < n_kinds_; b++) {
        if (a == b) continue;
        for (int c = 0; c < n_kinds_; c++)
          Q_eV_[c][a].set(b, TRIPLET_SCALE / 2 * float(weights_eV[first_of_triplets(c) + pair_of(a, b)]));
        for (int bin = 0; bin < N_BINS; bin++) {
          const double *w = &weights_eV[first_of_bonds(pair_of(a, b)) + splines[bin].first];
          const float *values = splines[bin].values;
          J_eV_[bin][a].set(b, float(w[0] * values[0] + w[1] * values[1] + w[2] * values[2]));
        }
      }
    }
  }

  void start(const Geometry &geometry, const std::vector<int> &kinds) override
  {
    geometry_ = &geometry;
    kinds_ = kinds;
    fields_eV_.resize(kinds.size());
    excess_.resize(kinds.size());
    place_.assign(kinds.size(), -1);
    Values fractions;
    for (const int kind : kinds) fractions += unit_[kind];
    fractions = fractions * (1.0f / float(kinds.size()));
    for (size_t i = 0; i < kinds.size(); i++) {
      Values field_eV, excess;
      for (int d = 0; d < N_DESCRIPTORS; d++) field_eV += f_eV_[d] * geometry.descriptors[i][d];
      for (const auto &[j, bin] : geometry.bonds[i]) field_eV += J_eV_[bin][kinds[j]];
      for (const auto &[j, weight] : geometry.contacts[i]) excess += (unit_[kinds[j]] - fractions) * weight;
      fields_eV_[i] = field_eV;
      excess_[i] = excess;
    }
  }

  // The terms without Q are a cheap estimate s of the cost d of a trial. It is accepted with the
  // probability min(g(s), g(-s) exp(-d)), as in quorum_md.swaps.log_largest, with ln g = min(0, 1 - s).
  double run(const std::vector<int> &sites, std::vector<int> &labels, int n_trials, double kT_eV,
             Random &random) override
  {
    const int n = int(sites.size());
    const float kT = float(kT_eV);
    link(sites);
    double total_eV = 0.0;
    for (int t = 0; t < n_trials; t++) {
      const int p = random.below(n), q = random.below(n);
      const int i = sites[p], j = sites[q], a = kinds_[i], b = kinds_[j];
      if (a == b) continue;
      float estimate_eV = fields_eV_[i][b] - fields_eV_[i][a] + fields_eV_[j][a] - fields_eV_[j][b];
      for (int k = first_link_[p * n + q]; k > 0; k = links_[k].next)
        estimate_eV += 2 * J_eV_[links_[k].bin][a][b];
      const float allowed_eV = -kT * std::log(float(1.0 - random.uniform()));
      if (estimate_eV - kT > allowed_eV) continue;
      float cost_eV = estimate_eV + change_contacts(i, b);
      cost_eV += change_contacts(j, a);
      if (cost_eV + std::max(0.0f, -estimate_eV - kT) <= allowed_eV) {
        change_fields(i, a, b);
        change_fields(j, b, a);
        std::swap(labels[p], labels[q]);
        total_eV += cost_eV;
      } else {
        change_contacts(j, b);
        change_contacts(i, a);
      }
    }
    return total_eV;
  }

  void change(int atom, int kind, double *features) override
  {
    if (features) add_features(atom, -1.0, features);
    change_fields(atom, kinds_[atom], kind);
    change_contacts(atom, kind);
    if (features) add_features(atom, 1.0, features);
  }

 private:
  int first_of_bonds(int pair) const { return n_kinds_ * N_DESCRIPTORS + pair * N_SPLINES; }
  int first_of_triplets(int kind) const { return first_of_bonds(n_pairs_) + kind * n_pairs_; }

  // Lists the bonds between any two of the sites; in a small box there are several.
  void link(const std::vector<int> &sites)
  {
    const int n = int(sites.size());
    first_link_.assign(size_t(n) * n, 0);
    links_.resize(1);
    for (int p = 0; p < n; p++) {
      for (const auto &[j, bin] : geometry_->bonds[sites[p]]) {
        const int q = place_[j];
        if (q < 0) continue;
        links_.push_back({bin, first_link_[p * n + q]});
        first_link_[p * n + q] = first_link_[q * n + p] = int(links_.size()) - 1;
      }
      place_[sites[p]] = p;
    }
    for (const int i : sites) place_[i] = -1;
  }

  void change_fields(int atom, int from, int to)
  {
    Values *fields_eV = fields_eV_.data();
    for (const auto &[j, bin] : geometry_->bonds[atom]) fields_eV[j] += J_eV_[bin][to] - J_eV_[bin][from];
  }

  // Sets the kind of an atom, and returns the change of the terms with Q in eV.
  float change_contacts(int atom, int to)
  {
    const int from = kinds_[atom];
    const Values step = unit_[to] - unit_[from];
    Values change_eV;
    for (int a = 0; a < n_kinds_; a++) change_eV += (Q_eV_[to][a] - Q_eV_[from][a]) * excess_[atom][a];
    change_eV = change_eV * excess_[atom];
    for (const auto &[j, weight] : geometry_->contacts[atom]) {
      const Values before = excess_[j], after = before + step * weight;
      const auto &Q_eV = Q_eV_[kinds_[j]];
      change_eV += (Q_eV[to] - Q_eV[from]) * (before + after) * weight;
      excess_[j] = after;
    }
    kinds_[atom] = to;
    return change_eV.sum();
  }

  // Adds all terms that depend on the kind of an atom.
  void add_features(int atom, double sign, double *features)
  {
    const int kind = kinds_[atom];
    const auto &splines = splines_of_bins();
    for (int d = 0; d < N_DESCRIPTORS; d++)
      features[kind * N_DESCRIPTORS + d] += sign * geometry_->descriptors[atom][d];
    for (const auto &[j, bin] : geometry_->bonds[atom]) {
      if (kinds_[j] == kind) continue;
      double *of_bond = features + first_of_bonds(pair_of(kind, kinds_[j])) + splines[bin].first;
      for (int k = 0; k < 3; k++) of_bond[k] += sign * splines[bin].values[k];
    }
    const auto add_triplets = [&](int centre) {
      double *next = features + first_of_triplets(kinds_[centre]);
      for (int a = 1; a < n_kinds_; a++)
        for (int b = 0; b < a; b++) *next++ += sign * TRIPLET_SCALE * excess_[centre][a] * excess_[centre][b];
    };
    add_triplets(atom);
    for (const auto &contact : geometry_->contacts[atom])    // each atom once, whatever its images
      if (place_[contact.atom]++ < 0) add_triplets(contact.atom);
    for (const auto &contact : geometry_->contacts[atom]) place_[contact.atom] = -1;
  }

  struct Link {
    int bin, next;    // 0: there is no next one
  };

  const int n_kinds_, n_pairs_;
  Matrix unit_;
  std::array<Values, N_DESCRIPTORS> f_eV_;
  std::array<Matrix, N_BINS> J_eV_;
  std::array<Matrix, WIDTH> Q_eV_;    // zero on the diagonal, as the entries of n add up to zero

  const Geometry *geometry_ = nullptr;
  std::vector<int> kinds_;
  std::vector<Values> fields_eV_;     // the terms with f and J that each atom would have as each kind
  std::vector<Values> excess_;        // n
  std::vector<int> place_;            // scratch for each atom; -1 between uses
  std::vector<int> first_link_;
  std::vector<Link> links_;
};

}    // namespace

std::unique_ptr<Surrogate> Surrogate::create(int n_kinds)
{
  if (n_kinds <= 4) return std::make_unique<SurrogateOfWidth<4>>(n_kinds);
  return std::make_unique<SurrogateOfWidth<MOST_KINDS>>(n_kinds);
}

}    // namespace quorum::learned
