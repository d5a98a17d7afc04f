#include "gpu/engine.h"

#include <numeric>

namespace quorum::gpu {

namespace {

constexpr double SKIN_A = 1.0;
constexpr int THREADS = 32 * WARPS;
constexpr int MOST_NEIGHBORS = 1400;    // whose lists fit into the shared memory of `search`

long count_blocks(long n_threads, long most = 1 << 30)
{
  return std::min((n_threads - 1) / THREADS + 1, most);
}

Launch launch_density(const Sizes &z, const State &s)
{
  return {"density", count_blocks(32L * s.n_centers), THREADS, THREADS * 4 * z.staged};
}

Launch launch_network(const char *name, const Sizes &z, const State &s)
{
  return {name, (s.n_centers - 1) / TILE + 1, 32 * NETWORK_WARPS, 4 * TILE * z.stride};
}

std::vector<Launch> list_launches(const Sizes &z, const State &s)
{
  const long per_center = count_blocks(32L * s.n_centers);
  const long per_atom = count_blocks(s.n_atoms, 4096);    // these kernels have loops
  const long per_system = count_blocks(8L * s.n_centers / s.n_systems + 1, 256);
  return {{"take_positions", per_atom, THREADS, 0},
          {"bin", per_atom, THREADS, 0},
          {"search", std::min(per_center, 2048L), THREADS, WARPS * 8 * (s.capacity + 1)},
          launch_density(z, s),
          launch_network("network", z, s),
          {"forces", per_center, THREADS, WARPS * 4 * 16 * z.channels},
          {"totals", s.n_systems * per_system, THREADS, 0},
          {"publish", count_blocks(3L * s.n_atoms, 4096), THREADS, 0}};
}

double dot(const double *a, const double *b) { return a[0] * b[0] + a[1] * b[1] + a[2] * b[2]; }

}    // namespace

Sizes sizes_of(const DensityParameters &p)
{
  return completed({p.n_species, padded(p.n_radial, 8), padded(p.n_mixed, 8), padded(p.n_partners, 4),
                    padded(p.n_hidden_1, 8), padded(p.n_hidden_2, 8), p.n_members});
}

int count_shared_bytes(const Sizes &z)
{
  return 4 * std::max({TILE * z.stride, WARPS * 16 * z.channels, THREADS * z.staged});
}

Engine::Engine(Device &device, const DensityParameters &p) : device_(device), z_(sizes_of(p))
{
  device_.load(z_);
  s_.cutoff = float(p.cutoff_A);
  s_.per_cutoff = float(1 / p.cutoff_A);
  s_.range = float(p.cutoff_A + SKIN_A);
  s_.capacity = 32;
  species_of_number_.assign(size_t(p.species_of_number.rbegin()->first) + 1, -1);
  for (const auto &[number, species] : p.species_of_number) species_of_number_[number] = species;
  upload_network(p);
  if (!p.remainder_weights.empty()) upload_remainders(p);
}

void Engine::set_systems(const Systems &given, const double *positions_A)
{
  const size_t n = given.numbers.size(), width = size_t(z_.members) + 1;
  need(given.n_centers > 0 && n < 1 << 25, "a GPU takes 1 to 2^25 atoms at once; use more ranks");
  s_.n_systems = int(given.first_atom.size()) - 1;
  s_.n_atoms = int(n);
  s_.n_centers = given.n_centers;
  s_.n_bins = 0;
  systems_.clear();
  species_.resize(n);
  std::vector<int> system_of(n);
  constants_eV_.assign(s_.n_systems * width, 0.0);
  for (int k = 0; k < s_.n_systems; k++) {
    systems_.push_back(describe(given, k, positions_A));
    std::vector<int> counts(z_.species);
    for (int i = given.first_atom[k]; i < given.first_atom[k + 1]; i++) {
      system_of[i] = k;
      species_[i] = species_of_number_.at(given.numbers[i]);
      if (i < s_.n_centers && species_[i] >= 0) counts[species_[i]]++;
    }
    for (size_t a = 0; a < counts.size(); a++)
      for (size_t m = 0; m < width; m++)
        constants_eV_[k * width + m] += counts[a] * shifts_eV_[a * width + m];
  }
  upload(s_.systems, systems_);
  upload(s_.system_of, system_of);
  upload(s_.species, species_);
  const size_t n_rows = padded(s_.n_centers, TILE);
  reserve(n, s_.next_in_bin, s_.places, s_.sites, s_.n_listed, s_.n_edges);
  reserve(3 * n, s_.x, s_.forces);
  reserve(s_.n_bins, s_.last_in_bin);
  reserve(n_rows * 16 * z_.channels, s_.density);
  reserve(n_rows * z_.columns, s_.rows);
  reserve(s_.n_systems * z_.columns, s_.totals);
  reserve<true>(s_.n_systems * z_.columns, s_.host_totals);
  reserve<true>(3 * n, s_.host_x, s_.host_forces);
  reserve<true>(1, s_.host_status);
  forget_lists();
}

// Returns the cell and the bins of a system. Bins are at least half of the range thick, unless the
// cell is thinner. Along open directions they span the atoms.
System Engine::describe(const Systems &given, int k, const double *positions_A)
{
  const int first = given.first_atom[k], end = given.first_atom[k + 1];
  const double *cell = &given.cells_A[9 * k];
  System system{};
  system.first_bin = s_.n_bins;
  system.first_center = first;
  system.end_center = std::min(end, s_.n_centers);
  for (int a = 0; a < 3; a++) {
    const double *b = cell + (a + 1) % 3 * 3, *c = cell + (a + 2) % 3 * 3;
    double normal[3];
    for (int d = 0; d < 3; d++) {
      normal[d] = b[(d + 1) % 3] * c[(d + 2) % 3] - b[(d + 2) % 3] * c[(d + 1) % 3];
      system.cell[a][d] = unsigned(std::llrint(cell[3 * a + d] * PER_A));
    }
    const double volume = dot(normal, cell + 3 * a);
    const double height = std::abs(volume) / std::sqrt(dot(normal, normal));
    need(height > s_.range / 60, "the cell is too thin");
    system.periodic[a] = given.periodic[3 * k + a];
    double low = 0, high = 1;    // fractions of the cell
    if (!system.periodic[a]) {
      low = HUGE_VAL;
      high = -HUGE_VAL;
      for (int i = first; i < end; i++) {
        const double along = dot(normal, positions_A + 3 * size_t(i)) / volume;
        low = std::min(low, along);
        high = std::max(high, along);
      }
      high += s_.range / height;
    }
    const double extent = height * (high - low);
    need(extent > 0 && extent < 1e4, "the atoms span over 10000 Angstrom, or are not finite");
    const int bins = std::clamp(int(2 * extent / s_.range), 1, 400);
    system.bins[a] = bins;
    system.reach[a] = int(std::ceil(s_.range * bins / extent));
    for (int d = 0; d < 3; d++) system.to_bins[a][d] = normal[d] / volume * bins / (high - low);
    system.to_bins[a][3] = -low * bins / (high - low);
  }
  s_.n_bins += system.bins[0] * system.bins[1] * system.bins[2];
  return system;
}

void Engine::forget_lists()
{
  reserve(size_t(s_.n_centers) * s_.capacity, s_.listed, s_.edges);
  upload(s_.status, {Status{1, 0, 0}});
}

const double *Engine::evaluate(const double *positions_A)
{
  std::copy_n(positions_A, 3 * size_t(s_.n_atoms), s_.host_x);
  while (true) {    // again if the lists were too short
    device_.run(list_launches(z_, s_), s_);
    const Status status = *s_.host_status;
    const bool are_short = status.most_neighbors > s_.capacity;
    if (!are_short && !status.is_not_finite) return s_.host_forces;
    const bool can_grow = are_short && status.most_neighbors < MOST_NEIGHBORS;
    if (can_grow) s_.capacity = padded(status.most_neighbors * 9 / 8, 16);
    forget_lists();
    need(!status.is_not_finite, "its energy is not finite; atoms may be on top of each other");
    need(can_grow, "an atom has over a thousand neighbours; the system may have collapsed");
  }
}

template <class T>
void Engine::to_energies(const T *row, const double *constants, double *energies) const
{
  const int k = z_.members;
  energies[k] = constants[k] + row[k] + row[z_.repulsion];
  for (int m = 0; m < k; m++) energies[m] = energies[k] + (constants[m] + row[m]);
}

std::vector<double> Engine::total_energies_eV() const
{
  const size_t width = size_t(z_.members) + 1;
  std::vector<double> energies_eV(s_.n_systems * width);
  for (int k = 0; k < s_.n_systems; k++)
    to_energies(s_.host_totals + k * z_.columns, &constants_eV_[k * width], &energies_eV[k * width]);
  return energies_eV;
}

std::vector<double> Engine::virials_eV() const
{
  std::vector<double> virials_eV;
  for (int k = 0; k < s_.n_systems; k++) {
    const double *sums = s_.host_totals + k * z_.columns + z_.virial;
    for (int c = 0; c < 9; c++) virials_eV.push_back(0.5 * (sums[c] + sums[c % 3 * 3 + c / 3]));
  }
  return virials_eV;
}

std::vector<double> Engine::atom_energies_eV()
{
  const size_t n = s_.n_centers, width = size_t(z_.members) + 1;
  const auto rows = download(s_.rows, n * z_.columns);
  std::vector<double> energies_eV(n * width);
  for (size_t i = 0; i < n; i++)
    if (species_[i] >= 0)
      to_energies(&rows[i * z_.columns], &shifts_eV_[species_[i] * width], &energies_eV[i * width]);
  return energies_eV;
}

std::vector<double> Engine::remainders_eV()
{
  const size_t n_members = z_.members, n = s_.n_systems * n_members;
  std::vector<double> remainders_eV(n);
  if (!s_.terms) return remainders_eV;
  upload(s_.remainders, std::vector<Sum>(n));
  reserve(size_t(padded(s_.n_centers, TILE)) * z_.kept.size, s_.kept);
  State state = s_;
  state.cotangent = remainder_head_;
  int most = 1;
  for (const auto &system : systems_) most = std::max(most, system.end_center - system.first_center);
  const long n_blocks = long(s_.n_systems) * (padded(most, RUN) / RUN) * count_blocks(s_.n_weights);
  device_.run({launch_density(z_, s_), launch_network("network_keeping", z_, s_),
               {"remainders", n_blocks, THREADS, 4 * THREADS}},
              state);
  const auto sums = download(reinterpret_cast<const long long *>(s_.remainders), n);
  for (size_t first = 0; first < n; first += n_members) {    // rounding must not change the mean
    const double mean = std::accumulate(&sums[first], &sums[first] + n_members, 0.0) / n_members;
    for (size_t k = first; k < first + n_members; k++) remainders_eV[k] = (sums[k] - mean) / PER_EV;
  }
  return remainders_eV;
}

}    // namespace quorum::gpu
