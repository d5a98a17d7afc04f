#include "gpu/committee.h"

#include "model/few_atoms.h"

#include <set>

namespace quorum::gpu {

namespace {

constexpr size_t N_TRIED = 4;    // elements, when a model is opened

Systems as_open_system(const std::vector<int> &numbers, int n_centers)
{
  return {{0, int(numbers.size())}, n_centers, numbers, {1, 0, 0, 0, 1, 0, 0, 0, 1}, {0, 0, 0}};
}

// Returns the members of rows that end with the mean, or that mean alone.
std::vector<double> select_columns(const std::vector<double> &rows, int n_members, bool members)
{
  std::vector<double> chosen;
  chosen.reserve(rows.size());
  for (auto row = rows.begin(); row != rows.end(); row += n_members + 1)
    chosen.insert(chosen.end(), members ? row : row + n_members, row + n_members + !members);
  return chosen;
}

// Throws unless an engine gives the energies, forces and remainders of the CPU on a few atoms.
void compare_with_cpu(Engine &engine, const DensityParameters &all, const std::vector<int> &elements)
{
  ModelInfo info;
  info.single_precision = true;
  const auto cpu = density_evaluator(all, info, true, {[] { return 1; },
                                                       [](int n, const auto &work) { work(0, n, 0); }});
  const auto cluster = place_few_atoms(all.cutoff_A, elements);
  const auto rows_eV = cpu->forward(cluster, true);
  const auto slopes = cpu->gradient(std::vector(all.n_members, 1.0 / all.n_members)).edges_eV_A[0];
  std::vector<double> forces_eV_A(cluster.positions_A.size());
  for (size_t k = 0; k < slopes.size(); k++) {
    const auto *pair = &cluster.edges[0].pairs[k / 3 * 2];
    forces_eV_A[3 * pair[0] + k % 3] += slopes[k];
    forces_eV_A[3 * pair[1] + k % 3] -= slopes[k];
  }
  const double *positions_A = cluster.positions_A.data();
  engine.set_systems(as_open_system(cluster.atomic_numbers, cluster.n_centers), positions_A);
  const double *found = engine.evaluate(positions_A);
  need(agree({found, found + forces_eV_A.size()}, forces_eV_A, 1e-3) &&
           agree(select_columns(engine.atom_energies_eV(), all.n_members, true), rows_eV, 1e-4) &&
           agree(engine.remainders_eV(), cpu->remainders_eV(cluster), 1e-2),
       "its results on the GPU differ from those on the CPU");
}

class GpuEvaluator : public Evaluator {
 public:
  GpuEvaluator(std::unique_ptr<Evaluator> on_cpu, const DensityParameters &p,
               const Placement &placement) :
      cpu_(std::move(on_cpu)), gpu_(p, placement), info_(cpu_->info()), n_members_(p.n_members)
  {
    info_.evaluator = "kernel (float32, " + gpu_.device_name() + ")";
    info_.gpu = gpu_.device_name();
    info_.reads_atoms = true;
  }

  const ModelInfo &info() const override { return info_; }
  int n_columns() const override { return cpu_->n_columns(); }
  const std::vector<double> &forward(const Cluster &cluster, bool gradients) override
  {
    return cpu_->forward(cluster, gradients);
  }
  const Gradient &gradient(const std::vector<double> &cotangents, bool again) override
  {
    return cpu_->gradient(cotangents, again);
  }
  std::vector<double> remainders_eV(const Cluster &cluster) override
  {
    return cpu_->remainders_eV(cluster);
  }
  bool reads_lists() const override { return cpu_->reads_lists(); }
  const std::vector<double> &forward_lists(const Lists &lists, const EdgeSink &take) override
  {
    return cpu_->forward_lists(lists, take);
  }
  void use_elements(const std::vector<int> &atomic_numbers) override
  {
    cpu_->use_elements(atomic_numbers);
    gpu_.use_elements(atomic_numbers);
  }

  AtomResults forward_atoms(const RankAtoms &atoms) override
  {
    const auto system = as_open_system(atoms.atomic_numbers, atoms.n_local);
    AtomResults results{gpu_.evaluate(system, atoms.positions_A, atoms.are_near)};
    results.totals_eV = select(gpu_.engine().total_energies_eV());
    std::copy_n(gpu_.engine().virials_eV().begin(), 9, results.virial_eV.begin());
    return results;
  }
  std::vector<double> last_rows_eV() override { return select(gpu_.engine().atom_energies_eV()); }
  std::vector<double> last_remainders_eV() override { return gpu_.engine().remainders_eV(); }

 private:
  std::vector<double> select(const std::vector<double> &rows) const
  {
    return select_columns(rows, n_members_, n_columns() > 1);
  }

  std::unique_ptr<Evaluator> cpu_;
  Committee gpu_;
  ModelInfo info_;
  int n_members_;
};

}    // namespace

Committee::Committee(const DensityParameters &p, const Placement &placement) :
    all_(p), device_(placement)
{
  need(count_shared_bytes(sizes_of(p)) <= device_.most_shared_bytes(),
       "the network is too large for the shared memory of " + device_.name());
  std::vector<int> first;
  for (const auto &[number, species] : p.species_of_number)
    if (first.size() < N_TRIED) first.push_back(number);
  choose_engine(first);
}

void Committee::choose_engine(const std::vector<int> &numbers)
{
  std::set<int> distinct;
  for (const int number : numbers)
    if (number) distinct.insert(number);
  const std::vector<int> elements(distinct.begin(), distinct.end());
  if (engine_ && elements == elements_) return;
  for (const int number : elements)
    need(all_.species_of_number.count(number), "it has no element " + std::to_string(number));
  engine_.reset();
  auto engine = std::make_unique<Engine>(device_, with_elements(all_, elements));
  compare_with_cpu(*engine, all_, elements);
  engine_ = std::move(engine);
  elements_ = elements;
}

const double *Committee::evaluate(const Systems &systems, const double *positions_A, bool are_near)
{
  const bool is_open = std::count(systems.periodic.begin(), systems.periodic.end(), 0);
  const bool has_same_atoms = systems.numbers == systems_.numbers;
  if (!has_same_atoms || (is_open && !are_near) || systems.cells_A != systems_.cells_A ||
      systems.first_atom != systems_.first_atom || systems.n_centers != systems_.n_centers ||
      systems.periodic != systems_.periodic) {
    systems_ = {};    // in case of a failure
    if (!has_same_atoms) choose_engine(promised_.empty() ? systems.numbers : promised_);
    engine_->set_systems(systems, positions_A);
    systems_ = systems;
  }
  return engine_->evaluate(positions_A);
}

std::unique_ptr<Evaluator> add_gpu(std::unique_ptr<Evaluator> on_cpu, const DensityParameters &p,
                                   const Placement &placement)
{
  return std::make_unique<GpuEvaluator>(std::move(on_cpu), p, placement);
}

}    // namespace quorum::gpu
