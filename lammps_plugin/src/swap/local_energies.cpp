#include "swap/local_energies.h"

#include "model/drive.h"

#include <algorithm>
#include <cmath>
#include <numeric>
#include <stdexcept>
#include <utility>

namespace quorum {

namespace {

constexpr int MOST_CENTERS = 4096;                  // in one call of the model
constexpr size_t MOST_NUMBERS = size_t(1) << 25;    // 256 MB of stored differences

}    // namespace

void LocalEnergies::set_atoms(const System &system)
{
  const bool same = system.positions_A == system_.positions_A &&
      system.numbers == system_.numbers && system.box.vectors_A == system_.box.vectors_A &&
      system.box.periodic == system_.box.periodic;
  is_shared_.assign(system.numbers.size(), false);    // a restart must count the same work
  if (same) return;
  system_ = system;
  const size_t n = system.numbers.size();
  for (auto &known : known_) known.clear();
  totals_eV_.clear();
  for (auto &touched : touched_at_) touched.assign(n, 0);
  mark_.assign(n, 0);
  n_marks_ = 0;
  current_eV_.assign(n, {});
  near_.assign(n, {});
  centers_.assign(n, {});
  cells_ = Cells(system.positions_A, system.box, facts_.cutoff_A);
  whole_ = Cluster();
  scope_ = Scope::WHOLE;
  if (facts_.environments_suffice && facts_.range_A <= facts_.cutoff_A + 1e-6) {
    scope_ = Scope::ENVIRONMENTS;
  } else if (n > 0 && facts_.cutoff_A > 0.0 && std::isfinite(facts_.range_A)) {
    reach_ = Cells(system.positions_A, system.box, facts_.range_A);
    // a region is evaluated twice, before and after a change
    region_.build({0}, reach_, cells_, system.box, model_.info().requests);
    region_size_ = region_.size();
    if (2 * region_size_ < n) scope_ = Scope::REGION;
  }
}

// The whole system as a cluster. Full lists have both directions of a pair, half lists one.
const Cluster &LocalEnergies::whole()
{
  whole_.atomic_numbers.assign(system_.numbers.begin(), system_.numbers.end());
  if (whole_.n_centers > 0) return whole_;
  const int n = int(system_.numbers.size());
  whole_.n_centers = n;
  whole_.positions_A = facts_.cutoff_A > 0.0 ? cells_.positions_A() : system_.positions_A;
  whole_.select = facts_.honours_selection;
  whole_.periodic = system_.box.periodic;
  for (int d = 0; d < 3; d++)
    for (int e = 0; system_.box.periodic[d] && e < 3; e++)
      whole_.cell_A[3 * d + e] = system_.box.vectors_A[3 * d + e];
  const auto &requests = model_.info().requests;
  whole_.edges.resize(requests.size());
  std::vector<Near> list;
  for (int i = 0; !requests.empty() && i < n; i++) {
    cells_.find(i, list);
    for (const auto &other : list) {
      const bool second = other.atom < i ||
          (other.atom == i && other.shift < std::array<int, 3>{});
      add_edge(whole_, requests, i, other.atom, other.shift, other.r_A, second);
    }
  }
  return whole_;
}

// --- centers of a site -------------------------------------------------------------------------

const std::vector<int> &LocalEnergies::centers_near(int site)
{
  auto &centers = centers_[size_t(site)];
  if (!centers.empty()) return centers;
  std::vector<Near> in_range;
  auto &near = scope_ == Scope::ENVIRONMENTS ? near_[size_t(site)] : in_range;
  (scope_ == Scope::ENVIRONMENTS ? cells_ : reach_).find(site, near);
  centers.push_back(site);
  n_marks_++;
  mark_[size_t(site)] = n_marks_;
  for (const auto &other : near)
    if (std::exchange(mark_[size_t(other.atom)], n_marks_) != n_marks_)
      centers.push_back(other.atom);
  return centers;
}

bool LocalEnergies::have_common_center(int one, int other)
{
  if (scope_ == Scope::WHOLE) return true;
  const auto &first = centers_near(one), &second = centers_near(other);
  n_marks_++;
  for (const int c : first) mark_[size_t(c)] = n_marks_;
  return std::any_of(second.begin(), second.end(),
                     [&](int c) { return mark_[size_t(c)] == n_marks_; });
}

// --- stored differences -------------------------------------------------------------------------

// The key of a swap is made of its two sites, that of a single change of its site and element.
uint64_t LocalEnergies::key(const Change &change) const
{
  const auto n = uint64_t(system_.numbers.size()) + 256;
  const auto [low, high] = std::minmax(change.site[0], change.site[1]);
  if (change.n_sites == 2) return uint64_t(low) * n + uint64_t(high) + 256;
  return uint64_t(change.site[0]) * n + uint64_t(change.number[0]);
}

const double *LocalEnergies::difference_eV(const Change &change, Summed summed) const
{
  const auto entry = known_[summed].find(key(change));
  if (entry == known_[summed].end()) return nullptr;
  for (int s = 0; s < change.n_sites; s++)
    if (entry->second.time < touched_at_[summed][size_t(change.site[s])]) return nullptr;
  return entry->second.differences_eV.data();
}

double LocalEnergies::mean_eV(const Change &change, Summed summed) const
{
  const double *row = difference_eV(change, summed);
  return std::accumulate(row, row + n_columns_, 0.0) / double(n_columns_);
}

void LocalEnergies::add_to(std::vector<double> &totals_eV, const Change &change) const
{
  const double *row = difference_eV(change);
  for (size_t c = 0; c < totals_eV.size(); c++) totals_eV[c] += row[c];
}

// Sets the elements of a change, and returns the change that undoes it.
Change LocalEnergies::set_elements(const Change &change)
{
  Change undo = change;
  for (int k = 0; k < change.n_sites; k++)
    undo.number[k] = std::exchange(system_.numbers[size_t(change.site[k])], change.number[k]);
  return undo;
}

int LocalEnergies::apply(const Change &change)
{
  add_to(totals_eV_, change);
  const auto before = set_elements(change);
  if (std::equal(before.number, before.number + before.n_sites, change.number)) return 0;
  time_++;
  if (scope_ == Scope::WHOLE) {
    std::fill(touched_at_[ALL].begin(), touched_at_[ALL].end(), time_);
    return int(touched_at_[ALL].size());
  }
  int n_touched = 0;
  for (int k = 0; k < change.n_sites; k++)
    for (const int c : centers_near(change.site[k])) {
      current_eV_[size_t(c)].clear();
      is_shared_[size_t(c)] = false;
      touched_at_[OWN][size_t(c)] = time_;
      for (const int s : centers_near(c))
        n_touched += std::exchange(touched_at_[ALL][size_t(s)], time_) != time_;
    }
  return n_touched;
}

// --- evaluation -----------------------------------------------------------------------------------

void LocalEnergies::evaluate(const std::vector<Change> &changes, Summed summed)
{
  if (known_[summed].size() * n_columns_ > MOST_NUMBERS) known_[summed].clear();
  if (scope_ == Scope::WHOLE) totals_eV();
  const size_t n = changes.size(), rank = size_t(team_.rank), n_ranks = size_t(team_.n_ranks);
  // nearby sites go to the same rank, which keeps the energies of their centers
  std::vector<size_t> order(n);
  for (size_t k = 0; k < n; k++) order[k] = k;
  if (scope_ != Scope::WHOLE && n_ranks > 1)
    std::stable_sort(order.begin(), order.end(), [&](size_t a, size_t b) {
      return cells_.cell_of(changes[a].site[0]) < cells_.cell_of(changes[b].site[0]);
    });
  std::vector<double> results(n * n_columns_, 0.0);
  on_all_ranks(results, [&] {
    // ranks beyond team_.n_ranks evaluate nothing, and only take part in the sum
    for (size_t k = rank * n / n_ranks; k < std::min((rank + 1) * n / n_ranks, n); k++) {
      double *result = &results[order[k] * n_columns_];
      if (scope_ == Scope::ENVIRONMENTS)
        add(changes[order[k]], summed, result);
      else
        forward(changes[order[k]], scope_, result);
    }
    forward_batch();
  });
  if (summed == ALL) evaluated_.changes += int64_t(n);
  for (size_t k = 0; scope_ == Scope::WHOLE && k < results.size(); k++)
    results[k] -= totals_eV_[k % n_columns_];
  for (size_t k = 0; k < n; k++) {
    const double *result = &results[k * n_columns_];
    known_[summed][key(changes[k])] = {time_, {result, result + n_columns_}};
  }
}

// Runs each rank's share of some work, then sums `values` over the ranks. All ranks fail together.
void LocalEnergies::on_all_ranks(std::vector<double> &values, const std::function<void()> &work)
{
  const auto problem = problem_of([&] {
    work();
    for (const double value : values)
      if (!std::isfinite(value))
        throw std::runtime_error("its energy is not finite; atoms may be on top of each other");
  });
  const double failed = problem.empty() ? 0.0 : 1.0;
  values.insert(values.end(), {double(std::exchange(n_evaluated_, 0)), failed});
  team_.sum(values);
  if (values.back() > 0.0) team_.fail(problem);
  evaluated_.centers += int64_t(values[values.size() - 2]);
  values.resize(values.size() - 2);
}

void LocalEnergies::add_center(int atom)
{
  batch_.add_center(number(atom));
  centers_near(atom);
  for (const auto &other : near_[size_t(atom)]) batch_.add_neighbour(number(other.atom), other.r_A);
}

// Adds the centers of a change to the batch, each once: after it, and before it if not yet known.
void LocalEnergies::add(const Change &change, Summed summed, double *result)
{
  auto centers = centers_near(change.site[0]);
  if (summed == OWN) {
    centers.assign(change.site, change.site + change.n_sites);
  } else if (change.n_sites == 2) {
    const auto &second = centers_near(change.site[1]);
    n_marks_++;
    for (const int c : centers) mark_[size_t(c)] = n_marks_;
    std::copy_if(second.begin(), second.end(), std::back_inserter(centers),
                 [&](int c) { return mark_[size_t(c)] != n_marks_; });
  }
  if (batch_.size() + 2 * int(centers.size()) > MOST_CENTERS) forward_batch();
  for (const int c : centers) {
    if (!current_eV_[size_t(c)].empty()) continue;
    current_eV_[size_t(c)].resize(n_columns_);
    current_rows_.emplace_back(batch_.size(), c);
    add_center(c);
  }
  const auto before = set_elements(change);
  for (const int c : centers) {
    terms_.push_back({result, batch_.size(), c});
    add_center(c);
  }
  set_elements(before);
}

void LocalEnergies::forward_batch()
{
  if (batch_.size() > 0) {
    n_evaluated_ += batch_.size();
    const auto &rows = model_.forward(batch_.cluster(facts_.honours_selection), false);
    for (const auto &[row, center] : current_rows_)
      std::copy_n(&rows[size_t(row) * n_columns_], n_columns_, current_eV_[size_t(center)].begin());
    for (const auto &[result, row, center] : terms_)
      for (size_t c = 0; c < n_columns_; c++)
        result[c] += rows[size_t(row) * n_columns_ + c] -
            (center < 0 ? 0.0 : current_eV_[size_t(center)][c]);
  }
  batch_.clear();
  current_rows_.clear();
  terms_.clear();
}

void LocalEnergies::add_energies(Scope scope, double sign, double *result)
{
  const auto &cluster =
      scope == Scope::WHOLE ? whole() : region_.cluster(system_.numbers, facts_.honours_selection);
  const auto &rows = model_.forward(cluster, false);
  n_evaluated_ += cluster.n_centers;
  for (size_t k = 0; k < rows.size(); k++) result[k % n_columns_] += sign * rows[k];
}

// Adds to `result` the energies of the whole system after a change, or their differences in a region.
// A region is evaluated before and after, so that rounding errors cancel, whatever came before.
void LocalEnergies::forward(const Change &change, Scope scope, double *result)
{
  if (scope == Scope::REGION) {
    const std::vector<int> sites(change.site, change.site + change.n_sites);
    region_.build(sites, reach_, cells_, system_.box, info().requests);
    add_energies(scope, -1.0, result);
  }
  const auto before = set_elements(change);
  add_energies(scope, 1.0, result);
  set_elements(before);
}

std::vector<double> LocalEnergies::evaluate_totals()
{
  const size_t n = system_.numbers.size(), rank = size_t(team_.rank);
  std::vector<double> totals(n_columns_, 0.0);
  on_all_ranks(totals, [&] {
    if (scope_ != Scope::ENVIRONMENTS) {
      if (rank == 0) forward({}, Scope::WHOLE, totals.data());
      return;
    }
    const size_t n_ranks = size_t(team_.n_ranks);
    for (size_t i = rank * n / n_ranks; i < (rank + 1) * n / n_ranks; i++) {
      if (batch_.size() == MOST_CENTERS) forward_batch();
      terms_.push_back({totals.data(), batch_.size(), -1});
      add_center(int(i));
    }
    forward_batch();
  });
  return totals;
}

const std::vector<double> &LocalEnergies::totals_eV()
{
  if (totals_eV_.empty()) totals_eV_ = evaluate_totals();
  return totals_eV_;
}

double LocalEnergies::check()
{
  const auto running = std::exchange(totals_eV_, evaluate_totals());
  double drift = 0.0;
  for (size_t c = 0; c < running.size(); c++)
    drift = std::max(drift, std::abs(totals_eV_[c] - running[c]));
  return drift;
}

double LocalEnergies::count_work(const Change &change)
{
  const double n_atoms = double(system_.numbers.size());
  if (scope_ == Scope::WHOLE) return n_atoms;
  if (scope_ == Scope::REGION) return 2.0 * change.n_sites * double(region_size_);
  const double n_centers = double(centers_near(change.site[0]).size());
  return change.n_sites == 1 ? n_centers : n_centers * (2.0 - n_centers / n_atoms);
}

// --- changes of many sites ------------------------------------------------------------------------

double LocalEnergies::propose(const std::vector<int> &sites, const std::vector<int> &atoms, double &work)
{
  proposal_ = {};
  for (size_t k = 0; k < sites.size(); k++) {
    if (number(sites[k]) == number(atoms[k])) continue;
    proposal_.sites.push_back(sites[k]);
    proposal_.numbers.push_back(number(atoms[k]));
  }
  auto &differences = proposal_.differences_eV;
  differences.assign(n_columns_, 0.0);
  work = 0.0;
  if (proposal_.sites.empty()) return 0.0;    // isotopes
  work = scope_ == Scope::ENVIRONMENTS ? evaluate_centers_of_proposal() : evaluate_region_of_proposal();
  evaluated_.changes++;
  if (!info().has_baseline)
    return std::accumulate(differences.begin(), differences.end(), 0.0) / double(n_columns_);
  auto totals = totals_eV();
  const double before = weighted_baseline(totals, info().sigma_eV).energy_eV;
  for (size_t c = 0; c < n_columns_; c++) totals[c] += differences[c];
  return weighted_baseline(totals, info().sigma_eV).energy_eV - before;
}

// Gives the system the elements of the proposal; a second call undoes that.
void LocalEnergies::toggle_proposal()
{
  for (size_t k = 0; k < proposal_.sites.size(); k++)
    std::swap(system_.numbers[size_t(proposal_.sites[k])], proposal_.numbers[k]);
}

// This function and the next set the differences of the proposal, and return their work.
double LocalEnergies::evaluate_centers_of_proposal()
{
  auto &centers = proposal_.centers;
  std::vector<int> unknown;
  for (const int site : proposal_.sites) centers_near(site);    // this uses the marks too
  n_marks_++;
  for (const int site : proposal_.sites)
    for (const int c : centers_[size_t(site)]) {
      if (std::exchange(mark_[size_t(c)], n_marks_) == n_marks_) continue;
      centers.push_back(c);
      if (!is_shared_[size_t(c)]) unknown.push_back(c);
    }
  if (!unknown.empty()) share_rows(unknown, evaluate_rows(unknown));
  toggle_proposal();
  proposal_.rows_eV = evaluate_rows(centers);
  toggle_proposal();
  const double *after = proposal_.rows_eV.data();
  for (const int center : centers)
    for (size_t c = 0; c < n_columns_; c++)
      proposal_.differences_eV[c] += *after++ - current_eV_[size_t(center)][c];
  return double(centers.size() + unknown.size());
}

double LocalEnergies::evaluate_region_of_proposal()
{
  const size_t n_atoms = system_.numbers.size();
  if (scope_ == Scope::REGION) region_.build(proposal_.sites, reach_, cells_, system_.box, info().requests);
  const bool is_whole = scope_ == Scope::WHOLE || 2 * region_.size() >= n_atoms;
  auto &differences = proposal_.differences_eV;
  if (is_whole) totals_eV();
  on_all_ranks(differences, [&] {
    if (team_.rank != 0) return;
    if (!is_whole) add_energies(Scope::REGION, -1.0, differences.data());
    toggle_proposal();
    add_energies(is_whole ? Scope::WHOLE : Scope::REGION, 1.0, differences.data());
    toggle_proposal();
  });
  for (size_t c = 0; is_whole && c < n_columns_; c++) differences[c] -= totals_eV_[c];
  // the other ranks wait, whereas they evaluate coming plain trials, of which about half are used
  return double(is_whole ? n_atoms : 2 * region_.size()) * std::max(1.0, team_.n_ranks / 2.0);
}

// Energies of some centers, row by row, on all ranks.
std::vector<double> LocalEnergies::evaluate_rows(const std::vector<int> &centers)
{
  const size_t n = centers.size(), rank = size_t(team_.rank), n_ranks = size_t(team_.n_ranks);
  std::vector<double> rows(n * n_columns_, 0.0);
  on_all_ranks(rows, [&] {
    for (size_t k = rank * n / n_ranks; k < std::min((rank + 1) * n / n_ranks, n); k++) {
      if (batch_.size() == MOST_CENTERS) forward_batch();
      terms_.push_back({&rows[k * n_columns_], batch_.size(), -1});
      add_center(centers[k]);
    }
    forward_batch();
  });
  return rows;
}

void LocalEnergies::share_rows(const std::vector<int> &centers, const std::vector<double> &rows_eV)
{
  for (size_t k = 0; k < centers.size(); k++) {
    const double *row = &rows_eV[k * n_columns_];
    current_eV_[size_t(centers[k])].assign(row, row + n_columns_);
    is_shared_[size_t(centers[k])] = true;
  }
}

void LocalEnergies::accept_proposal()
{
  toggle_proposal();
  share_rows(proposal_.centers, proposal_.rows_eV);
  for (size_t c = 0; c < totals_eV_.size(); c++) totals_eV_[c] += proposal_.differences_eV[c];
  for (auto &known : known_) known.clear();
}

}    // namespace quorum
