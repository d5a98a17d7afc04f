#include "learned/sampler.h"

#include <algorithm>
#include <cstdio>

namespace quorum::learned {

namespace {

constexpr double STATE_FORMAT = 1.0;
constexpr double WANTED_ACCEPTANCE = 0.4;
constexpr double LEAST_ACCEPTANCE = 0.05;    // below it, H no longer describes the system
constexpr double LEAST_GAIN = 1.1;
constexpr double MOST_SITES = 400.0;         // of a typical chain
// Work in energies of an atom with the kernel of the built-in potential:
constexpr double ATOM_WORK = 1.2;            // the geometry of an atom
constexpr double TRIAL_WORK = 0.025;         // a trial on H

// The n sites that are nearest to one random site, or to either of two. Two distant groups let atoms
// cross the box.
std::vector<int> choose_sites(const Engine &engine, int n, int n_centres, Random &random)
{
  const auto &all = engine.sites;
  if (n >= int(all.size())) return all;
  const auto &h = engine.box.vectors_A;
  const auto inv = inverse(h);
  std::vector<std::pair<double, int>> by_distance;
  for (const int site : all) by_distance.emplace_back(HUGE_VAL, site);
  for (int c = 0; c < n_centres; c++) {
    const double *centre = &engine.positions_A[3 * all[random.below(int(all.size()))]];
    for (auto &[squared_A2, site] : by_distance) {
      const double *x = &engine.positions_A[3 * site];
      double r[3] = {x[0] - centre[0], x[1] - centre[1], x[2] - centre[2]};
      for (int d = 0; d < 3; d++) {
        if (!engine.box.periodic[d]) continue;
        const double cells = std::rint(r[0] * inv[d] + r[1] * inv[3 + d] + r[2] * inv[6 + d]);
        for (int e = 0; e < 3; e++) r[e] -= cells * h[3 * d + e];
      }
      squared_A2 = std::min(squared_A2, r[0] * r[0] + r[1] * r[1] + r[2] * r[2]);
    }
  }
  std::nth_element(by_distance.begin(), by_distance.begin() + n, by_distance.end());
  std::vector<int> sites;
  for (int k = 0; k < n; k++) sites.push_back(by_distance[k].second);
  std::sort(sites.begin(), sites.end());
  return sites;
}

// Pairs of kinds whose swaps lead from one arrangement of some sites to another.
std::vector<int> list_net_swaps(const std::vector<int> &sites, const std::vector<int> &before,
                                const std::vector<int> &after)
{
  int n_changes[MOST_KINDS][MOST_KINDS] = {};    // from, to
  for (const int i : sites) n_changes[before[i]][after[i]]++;
  std::vector<int> swaps;
  // a site that changes from a to b swaps with one from b to c, which is left to change from a to c
  for (const bool only_direct : {true, false})
    for (int a = 0; a < MOST_KINDS; a++)
      for (int b = 0; b < MOST_KINDS; b++)
        for (int c = 0; c < MOST_KINDS && a != b && n_changes[a][b] > 0; c++) {
          if (c == b || n_changes[b][c] == 0 || (only_direct && c != a)) continue;
          n_changes[a][b]--;
          n_changes[b][c]--;
          n_changes[a][c]++;
          swaps.insert(swaps.end(), {a, b});
          b = -1;    // look at all changes from a again
          break;
        }
  return swaps;
}

}    // namespace

// Kinds that never swap share the last place if there are too many.
Sampler::Sampler(int n_species, int n_kinds, double n_learning) :
    n_species_(n_species), n_kinds_(std::min(n_kinds, MOST_KINDS)), n_learning_(n_learning)
{
  if (n_species > MOST_KINDS) {
    phase_ = PLAIN;
    return;
  }
  surrogate_ = Surrogate::create(n_kinds_);
  weights_eV_.assign(surrogate_->n_weights(), 0.0);
  regression_.sums.assign(Regression::row(weights_eV_.size() + 1), 0.0);
  for (auto *record : {&of_plain_, &of_chains_}) record->squared_jumps.assign(pair_of(n_species, 0), 0.0);
}

void Sampler::run(Engine &engine)
{
  if (engine.sites.size() < 2) n_due_ = 0.0;
  if (n_due_ <= 0.0) return;
  if (n_rounds_ == 0.0) n_sites_ = double(engine.sites.size());
  if (n_rounds_ == 0.0) spacing_A_ = measure_spacing_A(engine.positions_A, engine.box);
  geometry_.build(engine.positions_A, engine.box, spacing_A_);
  while (n_due_ > 0.0) {
    // a round must be long enough to pay for the geometry
    const int n_trials = int(std::clamp(n_due_, 8.0 + n_sites_ / 10, 32.0 + n_sites_ / 2));
    Random random{engine.seed, uint64_t(n_rounds_)};
    if (phase_ == LEARNING)
      learn(engine, n_trials, random);
    else if (phase_ == CHAINS)
      run_chains(engine, n_trials, random);
    else
      engine.run_plain(n_trials);
    n_due_ -= n_trials;
    n_trials_ += n_trials;
    n_rounds_++;
    if (phase_ == LEARNING && n_trials_ >= n_learning_) choose_move();
    if (phase_ == CHAINS && acceptance_.value() < LEAST_ACCEPTANCE) phase_ = PLAIN;
  }
}

// --- learning -------------------------------------------------------------------------------------

void Sampler::learn(Engine &engine, int n_trials, Random &random)
{
  const bool is_late = n_trials_ >= 0.6 * n_learning_;
  const bool is_plain = int64_t(n_rounds_) % (is_late ? 3 : 8) == 0;
  const auto before = count_contacts(engine.kinds);
  const double work = is_plain ? engine.run_plain(n_trials) : run_chains(engine, n_trials, random);
  if (is_plain) trial_work_.add(work, n_trials, 0.95);
  if (n_data_ >= 1.2 * n_fitted_ + 16.0) fit();
  if (!is_late) return;
  auto &record = is_plain ? of_plain_ : of_chains_;
  const auto after = count_contacts(engine.kinds);
  for (size_t p = 0; p < after.size(); p++)
    record.squared_jumps[p] += (after[p] - before[p]) * (after[p] - before[p]);
  record.work += work;
  record.n_rounds++;
}

std::vector<double> Sampler::count_contacts(const std::vector<int> &kinds) const
{
  std::vector<double> counts(of_plain_.squared_jumps.size(), 0.0);
  for (size_t i = 0; i < kinds.size(); i++)
    for (const auto &[j, weight] : geometry_.contacts[i])
      if (kinds[j] < kinds[i] && kinds[i] < n_species_) counts[pair_of(kinds[i], kinds[j])] += weight;
  return counts;
}

void Sampler::fit()
{
  const double ridge = 0.02 + 40.0 / (n_data_ + 20.0);    // few data need more of it
  weights_eV_ = regression_.solve(weights_eV_.size(), ridge);
  surrogate_->set_weights(weights_eV_);
  n_fitted_ = n_data_;
  // early data are from before the equilibrium
  if (n_data_ > double(weights_eV_.size()))
    for (auto &sum : regression_.sums) sum *= 0.8;
}

// The gain is the geometric mean over the pairs of species of the ratio of squared jumps per work.
void Sampler::choose_move()
{
  fit();
  regression_ = {};
  phase_ = PLAIN;
  if (std::min(of_plain_.n_rounds, of_chains_.n_rounds) < 2.0) return;
  const double plain_work = of_plain_.work + 1.0, chain_work = of_chains_.work + 1.0;
  const double least_rate = 1.0 / plain_work;    // one contact, for pairs that never change
  const size_t n_pairs = of_plain_.squared_jumps.size();
  gain_ = 1.0;
  for (size_t p = 0; p < n_pairs; p++)
    gain_ *= std::pow((of_chains_.squared_jumps[p] / chain_work + least_rate) /
                          (of_plain_.squared_jumps[p] / plain_work + least_rate), 1.0 / double(n_pairs));
  if (gain_ > LEAST_GAIN) phase_ = CHAINS;
}

// --- chains ---------------------------------------------------------------------------------------

// Makes the chains that take the work of some plain trials, and returns their work.
double Sampler::run_chains(Engine &engine, int n_trials, Random &random)
{
  auto kinds = engine.kinds;
  for (auto &kind : kinds) kind = std::min(kind, n_kinds_ - 1);
  surrogate_->start(geometry_, kinds);
  double work = engine.surrogate_cost * ATOM_WORK * double(kinds.size());
  const double budget = n_trials * trial_work_.value() - work;
  const double affordable = chain_work_.value() > 0.0 ? budget / chain_work_.value() : 4.0;
  const int n_chains = int(std::clamp(affordable, 1.0, 2.0 * n_trials) + random.uniform());
  for (int c = 0; c < n_chains; c++) {
    // single swaps that ignore H reach the states which it wrongly forbids
    const double of_chain = run_chain(engine, random.below(12) == 0, random);
    if (phase_ == LEARNING) chain_work_.add(of_chain, 1.0, 0.99);
    work += of_chain;
  }
  return work;
}

double Sampler::run_chain(Engine &engine, bool is_single, Random &random)
{
  std::vector<int> sites, atoms;
  double surrogate_eV = 0.0, work = 0.0;
  if (is_single) {
    for (int k = 0; k < 2; k++) sites.push_back(engine.sites[random.below(int(engine.sites.size()))]);
    atoms = {sites[1], sites[0]};
    for (int k = 0; k < 2; k++) surrogate_->change(sites[k], engine.kinds[atoms[k]]);
  } else {
    const int n_wanted = int(chain_sites_ * (0.6 + 0.8 * random.uniform()) + 0.5);
    sites = choose_sites(engine, n_wanted, random.below(4) == 0 ? 2 : 1, random);
    atoms = sites;
    // the trials take about as much work as the true energy
    const double n = double(sites.size()), trial_work = engine.surrogate_cost * TRIAL_WORK;
    const double n_sweeps = 0.7 * energy_work_.value() / (trial_work * n);
    const int n_trials = int(n * std::clamp(n_sweeps, 4.0, std::min(n + 4.0, 100.0)));
    surrogate_eV = surrogate_->run(sites, atoms, n_trials, engine.kT_eV, random);
    work = trial_work * (n_trials + 5.0 * n + 0.5 * double(engine.sites.size()));
  }
  std::vector<int> changed, proposed;
  for (const int i : sites) {
    if (surrogate_->kinds()[i] == engine.kinds[i]) continue;
    changed.push_back(i);
    proposed.push_back(surrogate_->kinds()[i]);
  }
  double chance = 1.0;
  if (!changed.empty()) {
    double energy_work = 0.0;
    const double true_eV = engine.evaluate(sites, atoms, energy_work);
    const double log_chance = (surrogate_eV - true_eV) / engine.kT_eV;
    chance = std::isfinite(log_chance) ? std::exp(std::min(0.0, log_chance)) : 0.0;
    const bool is_accepted = random.uniform() < chance;
    engine.conclude(is_accepted, list_net_swaps(changed, engine.kinds, surrogate_->kinds()));
    work += energy_work;
    if (phase_ == LEARNING && std::isfinite(true_eV)) {
      std::vector<double> datum(weights_eV_.size() + 1, 0.0);    // of the way back
      for (const int i : changed) surrogate_->change(i, engine.kinds[i], datum.data());
      datum.back() = -true_eV;
      regression_.add(datum, 1.0 / (4.0 + double(changed.size())));
      energy_work_.add(energy_work, 1.0, 0.99);
      n_data_++;
    }
    for (size_t k = 0; k < changed.size(); k++) {
      const int i = changed[k];
      if (is_accepted) engine.kinds[i] = proposed[k];
      if (surrogate_->kinds()[i] != engine.kinds[i]) surrogate_->change(i, engine.kinds[i]);
    }
  }
  if (is_single) return work;
  acceptance_.add(chance, 1.0, 0.998);
  if (phase_ == LEARNING) {
    const double rate = n_trials_ < 0.6 * n_learning_ ? 0.08 : 0.03;
    const double most = std::min(2.0 * n_sites_, MOST_SITES);
    chain_sites_ = std::clamp(chain_sites_ * (1.0 + rate * (chance - WANTED_ACCEPTANCE)), 4.0, most);
  }
  return work;
}

// --- output and restarts --------------------------------------------------------------------------

std::string Sampler::describe() const
{
  if (phase_ == LEARNING) return "learning chains of swaps";
  if (!surrogate_) return "plain swaps, as chains take at most " + std::to_string(MOST_KINDS) + " species";
  if (gain_ == 0.0) return "plain swaps, as the learning was too short to judge chains";
  if (phase_ == PLAIN && gain_ > LEAST_GAIN) return "plain swaps, as chains are no longer accepted";
  char text[160];
  std::snprintf(text, sizeof(text), "%s; for the same work, chains on %.0f sites changed the order %.1f "
                "times as fast as plain swaps", phase_ == CHAINS ? "learned chains" : "plain swaps",
                std::min(chain_sites_, n_sites_), gain_);
  return text;
}

template <class Visit> void Sampler::visit_state(const Visit &visit)
{
  const auto all = [&](auto &...values) { (visit(values), ...); };
  all(phase_, n_due_, n_trials_, n_rounds_, n_sites_, spacing_A_, n_data_, n_fitted_, chain_sites_, gain_);
  for (auto *mean : {&trial_work_, &chain_work_, &energy_work_, &acceptance_}) all(mean->sum, mean->count);
  all(of_plain_.n_rounds, of_plain_.work, of_chains_.n_rounds, of_chains_.work);
  for (auto *list : {&of_plain_.squared_jumps, &of_chains_.squared_jumps, &weights_eV_, &regression_.sums})
    for (auto &value : *list) visit(value);
}

std::vector<double> Sampler::state()
{
  std::vector<double> list = {STATE_FORMAT, double(n_species_), double(n_kinds_)};
  visit_state([&](double value) { list.push_back(value); });
  return list;
}

bool Sampler::restore(const std::vector<double> &list)
{
  constexpr size_t HEAD = 3;
  Sampler other(n_species_, n_kinds_, n_learning_);
  if (list.size() > HEAD && list[HEAD] != LEARNING) other.regression_ = {};
  const auto fresh = other.state();
  if (list.size() != fresh.size() || !std::equal(&list[0], &list[HEAD], &fresh[0]) ||
      !std::all_of(list.begin(), list.end(), [](double value) { return std::isfinite(value); }))
    return false;
  const double *next = &list[HEAD];
  other.visit_state([&](double &value) { value = *next++; });
  if (other.surrogate_) other.surrogate_->set_weights(other.weights_eV_);
  *this = std::move(other);
  return true;
}

}    // namespace quorum::learned
