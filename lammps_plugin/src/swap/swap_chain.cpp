#include "swap/swap_chain.h"

#include "model/drive.h"

#include <algorithm>
#include <cmath>
#include <unordered_set>

namespace quorum {

namespace {

constexpr int LONGEST_HORIZON = 64;    // trials per rank; more gain nothing, and take memory

// Four random words as a function of a key and a count: Philox4x64-10 (Salmon et al., SC'11,
// doi:10.1145/2063384.2063405). They are those of numpy.random.Philox(key=key + 2^64 high) after
// `advance(count)`; numpy counts before it draws.
std::array<uint64_t, 4> philox(uint64_t key, uint64_t count, uint64_t high)
{
  using Wide = unsigned __int128;
  std::array<uint64_t, 4> c = {count + 1, 0, 0, 0};
  for (int round = 0; round < 10; round++) {
    const Wide left = Wide(0xD2E7470EE14C6C93ULL) * c[0], right = Wide(0xCA5A826395121157ULL) * c[2];
    c = {uint64_t(right >> 64) ^ c[1] ^ key, uint64_t(right), uint64_t(left >> 64) ^ c[3] ^ high,
         uint64_t(left)};
    key += 0x9E3779B97F4A7C15ULL;
    high += 0xBB67AE8584CAA73BULL;
  }
  return c;
}

// A number in [0, 1), from 53 bits of a word.
double uniform(uint64_t word)
{
  return double(word >> 11) * 0x1p-53;
}

// ln g(s). g(s) is the largest probability of acceptance of a trial with the estimate s, in kT.
double log_largest(double s)
{
  return std::max(-4.0, std::min(0.0, 1.5 - s));
}

bool are_known(const std::vector<Change> &changes, const LocalEnergies &energies,
               LocalEnergies::Summed summed)
{
  return std::all_of(changes.begin(), changes.end(), [&](const Change &change) {
    return energies.difference_eV(change, summed) != nullptr;
  });
}

size_t choose(double uniform, size_t n)
{
  return std::min(size_t(uniform * double(n)), n - 1);
}

}    // namespace

void SwapChain::set_species(int n)
{
  for (int a = 0; a < n; a++)
    for (int b = a + 1; b < n; b++) pairs.push_back({a, b});
  mu.assign(size_t(n), 0.0);
}

int SwapChain::pair_index(int one, int other) const
{
  const auto [first, second] = std::minmax(one, other);
  return first * (2 * int(mu.size()) - first - 1) / 2 + second - first - 1;
}

int64_t SwapChain::count_changes(int species) const
{
  int64_t n_changes = 0;
  bool has_partner = false;
  for (size_t p = 0; p < pairs.size(); p++) {
    if (pairs[p].first != species && pairs[p].second != species) continue;
    n_changes += pairs[p].accepted;
    has_partner |= pair_weights.empty() || pair_weights[p] > 0.0;
  }
  return has_partner ? n_changes : -1;
}

void SwapChain::count_swap(int one, int other, bool is_accepted)
{
  auto &count = pairs[size_t(pair_index(one, other))];
  count.attempts++;
  count.accepted += is_accepted;
  n_trials++;
  n_accepted += is_accepted;
}

void SwapChain::start()
{
  slots_.assign(mu.size(), {});
  for (size_t s = 0; s < sites.species.size(); s++)
    slots_[size_t(sites.species[s])].push_back(int(s));
  n_of_species_.clear();
  for (const auto &list : slots_) n_of_species_.push_back(int64_t(list.size()));
  cumulative_.clear();
  double sum = 0.0;
  for (const auto &[a, b, attempts, accepted] : pairs) {
    const double n = double(n_of_species_[size_t(a)]) * double(n_of_species_[size_t(b)]);
    if (n > 0.0) sum += pair_weights.empty() ? n : pair_weights[cumulative_.size()];
    cumulative_.push_back(sum);
  }
}

SwapChain::Trial SwapChain::propose(int64_t count) const
{
  const auto words = philox(seed, uint64_t(n_before + count), world);
  const auto &species = sites.species;
  Trial trial;
  trial.uniform = uniform(words[3]);
  if (move == CANONICAL_SWAP) {
    const double at =
        std::min(uniform(words[0]) * cumulative_.back(), std::nextafter(cumulative_.back(), 0.0));
    const auto chosen = std::upper_bound(cumulative_.begin(), cumulative_.end(), at);
    trial.pair = int(chosen - cumulative_.begin());
    trial.to[1] = pairs[size_t(trial.pair)].first;
    trial.to[0] = pairs[size_t(trial.pair)].second;
    for (int k = 0; k < 2; k++) {
      const auto &list = slots_[size_t(trial.to[1 - k])];
      trial.slot[k] = choose(uniform(words[size_t(1 + k)]), list.size());
      trial.site[k] = list[trial.slot[k]];
    }
    return trial;
  }
  trial.site[0] = int(choose(uniform(words[0]), species.size()));
  const int present = species[size_t(trial.site[0])];
  if (move == FLIP) {
    const auto other = int(choose(uniform(words[1]), mu.size() - 1));
    trial.to[0] = other + (other >= present);
    trial.pair = pair_index(present, trial.to[0]);
    return trial;
  }
  const auto &near = sites.neighbours[size_t(trial.site[0])];
  if (near.empty()) return trial;
  trial.site[1] = near[choose(uniform(words[1]), near.size())];
  trial.to[0] = species[size_t(trial.site[1])];
  trial.to[1] = present;
  if (trial.to[0] != present) trial.pair = pair_index(present, trial.to[0]);
  return trial;
}

// Splits a trial into changes: a swap of two sites without a common center is two of them.
void SwapChain::parts(const Trial &trial, LocalEnergies &energies, std::vector<Change> &changes) const
{
  changes.clear();
  for (int k = 0; k < 2 && trial.site[k] >= 0; k++)
    changes.push_back({1, {sites.atom[size_t(trial.site[k])]}, {numbers[size_t(trial.to[k])]}});
  if (changes.size() < 2) return;
  auto first = changes[0], second = changes[1];
  if (!energies.have_common_center(first.site[0], second.site[0])) return;
  // sort the sites, so that a swap is always evaluated in the same way
  if (first.site[0] > second.site[0]) std::swap(first, second);
  changes = {{2, {first.site[0], second.site[0]}, {first.number[0], second.number[0]}}};
}

// Number of trials to evaluate ahead: as many as are likely to be reached before they are stale. An
// accepted trial makes a fraction of the sites stale, and with them that fraction of the coming trials.
int SwapChain::horizon(const LocalEnergies &energies) const
{
  if (batch > 0) return batch;
  const double acceptance = double(n_moved_ + 1) / double(n_attempted_ + 2);
  const double touched = double(n_touched_ + 1) / double(n_moved_ + 1);
  const double stale_fraction = std::min(1.0, 2.0 * touched / double(sites.atom.size()));
  const int most = LONGEST_HORIZON * energies.n_ranks();
  const double trials = 0.5 / (acceptance * stale_fraction);
  return trials < most ? std::max(int(trials), energies.n_ranks()) : most;
}

// Estimated cost of a trial in kT: 0 without estimates, empty if it is not known yet.
std::optional<double> SwapChain::estimate(const Trial &trial, std::vector<Change> &changes) const
{
  if (!estimating_) return 0.0;
  parts(trial, *estimating_, changes);
  if (!are_known(changes, *estimating_, estimates_sum_)) return {};
  if (cheaper) return difference(trial, changes, *cheaper) / kT_;
  double own = 0.0;
  for (const auto &change : changes) own += estimating_->mean_eV(change, LocalEnergies::OWN);
  return 1.5 * own * scale / kT_;
}

// Evaluates the missing differences of the current trial, and of the coming ones.
void SwapChain::look_ahead(int64_t end, LocalEnergies &energies, LocalEnergies::Summed summed)
{
  const bool for_estimates = &energies == estimating_ && summed == estimates_sum_;
  std::vector<Change> missing, changes;
  std::unordered_set<uint64_t> listed;
  const bool batched = energies.scope() == LocalEnergies::Scope::ENVIRONMENTS;
  end = std::min(end, n_trials + (batched ? horizon(energies) : LONGEST_HORIZON * energies.n_ranks()));
  for (int64_t t = n_trials; t < end; t++) {
    const auto trial = propose(t);
    if (trial.pair < 0) continue;
    if (!for_estimates) {
      const auto s = estimate(trial, changes);
      if (!s || trial.uniform >= std::exp(log_largest(*s))) continue;
    }
    parts(trial, energies, changes);
    for (const auto &change : changes)
      if (!energies.difference_eV(change, summed) && listed.insert(energies.key(change)).second)
        missing.push_back(change);
    // regions are evaluated one at a time, so one for each rank is enough
    if (!batched && int(missing.size()) >= energies.n_ranks()) break;
  }
  energies.evaluate(missing, summed);
}

double SwapChain::difference(const Trial &trial, const std::vector<Change> &changes,
                             LocalEnergies &energies) const
{
  const auto &model = energies.info();
  double difference = 0.0;
  if (model.has_baseline) {
    auto totals = energies.totals_eV();
    const double before = weighted_baseline(totals, model.sigma_eV).energy_eV;
    for (const auto &change : changes) energies.add_to(totals, change);
    difference = weighted_baseline(totals, model.sigma_eV).energy_eV - before;
  } else {
    for (const auto &change : changes) difference += energies.mean_eV(change);
  }
  difference *= scale;
  if (move != FLIP) return difference;
  const int from = sites.species[size_t(trial.site[0])], to = trial.to[0];
  difference -= mu[size_t(to)] - mu[size_t(from)];
  if (kappa != 0.0) {
    const double n = double(sites.atom.size());
    auto term = [&](int species, int64_t change) {
      const double c = double(n_of_species_[size_t(species)] + change) / n;
      return (c - target[size_t(species)]) * (c - target[size_t(species)]);
    };
    difference += kappa * n * (term(to, 1) - term(to, 0) + term(from, -1) - term(from, 0));
  }
  return difference;
}

void SwapChain::accept(const Trial &trial, LocalEnergies &energies)
{
  for (const auto &change : current_) n_touched_ += energies.apply(change);
  if (cheaper)
    for (const auto &change : estimated_) cheaper->apply(change);
  auto &species = sites.species;
  for (int k = 0; k < 2 && trial.site[k] >= 0; k++) {
    n_of_species_[size_t(species[size_t(trial.site[k])])]--;
    n_of_species_[size_t(trial.to[k])]++;
    species[size_t(trial.site[k])] = trial.to[k];
  }
  if (move == CANONICAL_SWAP)
    std::swap(slots_[size_t(trial.to[1])][trial.slot[0]],
              slots_[size_t(trial.to[0])][trial.slot[1]]);
}

std::array<double, 2> SwapChain::measure_rates(int most, LocalEnergies &energies) const
{
  std::array<double, 2> rates = {};
  // no trial uses these random numbers
  const auto words = philox(seed, uint64_t(n_before + n_trials), ~world);
  for (const int species : {0, 1}) {
    std::vector<int> own;
    for (size_t s = 0; s < sites.species.size(); s++)
      if (sites.species[s] == species) own.push_back(int(s));
    std::vector<Trial> flips(std::min(own.size(), size_t(most)));
    std::vector<Change> missing, changes;
    for (size_t k = 0; k < flips.size(); k++) {
      const double place = (double(k) + uniform(words[size_t(species)])) / double(flips.size());
      flips[k].site[0] = own[choose(place, own.size())];
      flips[k].to[0] = 1 - species;
      parts(flips[k], energies, changes);
      if (!are_known(changes, energies, LocalEnergies::ALL)) missing.push_back(changes[0]);
    }
    if (!missing.empty()) energies.evaluate(missing);
    for (const auto &flip : flips) {
      parts(flip, energies, changes);
      const double weight = double(own.size()) / double(flips.size());
      rates[size_t(species)] += weight / (1.0 + std::exp(difference(flip, changes, energies) / kT_));
    }
  }
  return rates;
}

double SwapChain::run(int n, double kT, LocalEnergies &energies)
{
  start();
  kT_ = kT;
  if (sites.atom.empty() || (move == CANONICAL_SWAP && cumulative_.back() <= 0.0)) return 0.0;
  // The own energies of the swapped atoms are cheap only with ENVIRONMENTS. For a flip they would
  // depend on the model's zeros of energy.
  const bool own = move != FLIP && energies.scope() == LocalEnergies::Scope::ENVIRONMENTS;
  estimating_ = cheaper ? cheaper : own ? &energies : nullptr;
  estimates_sum_ = cheaper ? LocalEnergies::ALL : LocalEnergies::OWN;
  double work = own ? 3.0 * n : 0.0;    // of the estimates
  for (const int64_t end = n_trials + n; n_trials < end; n_trials++) {
    const auto trial = propose(n_trials);
    if (trial.pair < 0) continue;
    auto &count = pairs[size_t(trial.pair)];
    count.attempts++;
    n_attempted_++;
    std::optional<double> s;
    while (!(s = estimate(trial, estimated_))) look_ahead(end, *estimating_, estimates_sum_);
    if (trial.uniform >= std::exp(log_largest(*s))) continue;
    parts(trial, energies, current_);
    if (are_known(current_, energies, LocalEnergies::ALL)) n_known++;
    while (!are_known(current_, energies, LocalEnergies::ALL))
      look_ahead(end, energies, LocalEnergies::ALL);
    const double cost = difference(trial, current_, energies) / kT;
    double trial_work = 0.0;
    for (const auto &change : current_) trial_work += energies.count_work(change);
    work += trial_work;
    if (trial.uniform >= std::exp(std::min(log_largest(*s), log_largest(-*s) - cost))) continue;
    count.accepted++;
    n_accepted++;
    n_moved_++;
    accept(trial, energies);
    if (own) work += 0.7 * trial_work;    // most of these centers will be evaluated anew
  }
  return work + (own ? std::min(work, double(sites.atom.size())) : 0.0);
}

}    // namespace quorum
