// Which files the kernel of the built-in potential can run: from a TorchScript module to its tensors.

#include "gpu/committee.h"
#include "model/few_atoms.h"

#include <ATen/Parallel.h>
#include <torch/csrc/jit/api/module.h>

#include <optional>
#include <stdexcept>

namespace quorum {

namespace {

// Thrown where a module is not what the kernel computes.
struct Unlike : std::runtime_error {
  using std::runtime_error::runtime_error;
};

bool is_class(const torch::jit::Module &module, const std::string &python_module,
              const std::string &name)
{
  // reading several files puts a mangled part between the two
  const auto type = module.type()->name();
  return type && type->name() == name &&
      type->qualifiedName().find(python_module + ".") != std::string::npos;
}

c10::IValue attribute(const torch::jit::Module &module, const std::string &name)
{
  if (!module.hasattr(name)) throw Unlike("its potential has no " + name);
  return module.attr(name);
}

std::vector<double> to_vector(const at::Tensor &tensor)
{
  const auto flat = tensor.detach().to(at::kCPU, at::kDouble).contiguous();
  return {flat.data_ptr<double>(), flat.data_ptr<double>() + flat.numel()};
}

// Values of a tensor whose shape must be this.
std::vector<double> values(const torch::jit::Module &module, const std::string &name,
                           const std::vector<int64_t> &shape)
{
  const auto tensor = attribute(module, name).toTensor();
  if (tensor.sizes() != c10::IntArrayRef(shape))
    throw Unlike("the shape of " + name + " is unexpected");
  return to_vector(tensor);
}

int64_t size_of(const torch::jit::Module &module, const std::string &name, int64_t dimension)
{
  const auto tensor = attribute(module, name).toTensor();
  if (tensor.dim() <= dimension) throw Unlike("the shape of " + name + " is unexpected");
  return tensor.size(dimension);
}

DensityParameters read_potential(const torch::jit::Module &module,
                                 const std::vector<int> &atomic_numbers)
{
  const auto net = attribute(module, "net").toModule();
  const auto s = size_of(net, "embedding", 0), a = size_of(net, "embedding", 1),
             q = size_of(net, "mixing", 2), h1 = size_of(net, "weight_1", 1),
             h2 = size_of(net, "weight_2", 1), k = size_of(module, "deviation_weight", 1),
             n_radial = attribute(net, "n_radial").toInt(),
             n_partners = attribute(net, "n_partners").toInt();
  DensityParameters p{{int(s), int(n_radial), int(a), int(q), int(n_partners), int(h1), int(h2),
                       int(k)}};
  if (!p.has_sizes()) throw Unlike("its sizes are unexpected");
  p.cutoff_A = attribute(module, "cutoff_A").toDouble();
  p.embedding = values(net, "embedding", {s, a});
  p.mixing = values(net, "mixing", {4, a * n_radial, q});
  p.scale = values(net, "scale", {s, 4, q});
  p.shift = values(net, "shift", {s, q});
  p.weight_1 = values(net, "weight_1", {q + 4 * q * n_partners, h1});
  p.gate = values(net, "gate", {s, h1});
  p.bias_1 = values(net, "bias_1", {s, h1});
  p.weight_2 = values(net, "weight_2", {h1, h2});
  p.bias_2 = values(net, "bias_2", {h2});
  p.mean_weight = values(module, "mean_weight", {h2});
  p.mean_shift = values(module, "mean_shift", {s});
  p.deviation_weight = values(module, "deviation_weight", {h2, k});
  p.deviation_shift = values(module, "deviation_shift", {s, k});
  p.pair_strength = values(module, "pair_strength", {s * s});
  p.pair_length = values(module, "pair_length", {s * s});
  p.pair_inner = values(module, "pair_inner", {s * s});
  p.pair_outer = values(module, "pair_outer", {s * s});
  if (const auto format = module.attr("remainder_format", 0).toInt()) {
    if (format > 2) throw Unlike("its members have a later format");
    if (format == 2) p.remainder_head = values(module, "remainder_head", {h2});
    p.remainder_weights = to_vector(attribute(module, "remainder_weights").toTensor());
  }
  p.reference_eV = attribute(module, "reference_eV").toDoubleVector();
  if (int64_t(p.reference_eV.size()) != s) throw Unlike("the length of reference_eV is unexpected");
  // files without this attribute make a tensor of the list, which TorchScript does in the default
  // precision, whatever precision is asked for
  if (!module.hasattr("references_in_double") &&
      c10::get_default_dtype_as_scalartype() == at::kFloat)
    for (auto &energy : p.reference_eV) energy = double(float(energy));

  const auto table = attribute(module, "species_of_type").toTensor().to(at::kLong).contiguous();
  for (const int z : atomic_numbers) {
    if (table.dim() != 1 || z < 0 || z >= table.numel()) throw Unlike("it lacks an element");
    const auto species = table.data_ptr<int64_t>()[z];
    if (species < 0 || species >= s) throw Unlike("it lacks an element");
    p.species_of_number[z] = int(species);
  }
  return p;
}

// K members V̄ + α (V − V̄), V̄ being the mean of the members.
void scale_members(DensityParameters &p, double alpha)
{
  auto scale = [&](std::vector<double> &mean, std::vector<double> &deviations) {
    for (size_t row = 0; row < mean.size(); row++) {
      double *of_row = &deviations[row * p.n_members];
      double shift = 0.0;
      for (int m = 0; m < p.n_members; m++) shift += of_row[m] / p.n_members;
      for (int m = 0; m < p.n_members; m++) of_row[m] = alpha * (of_row[m] - shift);
      mean[row] += shift;
    }
  };
  scale(p.mean_weight, p.deviation_weight);
  scale(p.mean_shift, p.deviation_shift);
  for (auto &weight : p.remainder_weights) weight *= alpha;
}

// True for the built-in potential with charges, in the format whose Coulomb energy the pair style has.
bool is_charged(const torch::jit::Module &module)
{
  return is_class(module, "quorum_md.models.density._charged", "ChargedPotential") &&
      module.attr("model_format").toInt() == 2;
}

// Collects the potentials with charges behind a module. Returns false if it has other energies too.
bool find_charged(const torch::jit::Module &module, std::vector<torch::jit::Module> &found)
{
  if (is_charged(module)) {
    found.push_back(module);
    return true;
  }
  if (!is_class(module, "quorum_md.models.committee", "Committee"))
    return module.hasattr("module") && module.attr("module").isModule() &&
        find_charged(module.attr("module").toModule(), found);
  for (const auto &model : attribute(module, "models").toModule().children())
    if (!find_charged(model, found)) return false;
  return !attribute(module, "has_baseline").toBool();
}

// If all members of a file have the same Coulomb energy, it is switched off, and the charges by atomic
// number are returned. Else they are empty, and the file computes all of its energy.
std::vector<double> take_charges(const torch::jit::Module &file)
{
  std::vector<torch::jit::Module> found;
  if (!find_charged(file, found) || found.empty()) return {};
  const auto charges_e = found[0].attr("charges_e").toDoubleVector();
  for (const auto &module : found)
    if (module.attr("charges_e").toDoubleVector() != charges_e ||
        module.attr("radius_A").toDouble() != found[0].attr("radius_A").toDouble())
      return {};
  for (auto &module : found) module.setattr("adds_coulomb", false);
  return charges_e;
}

// `file` is a metatomic model, whose module is the potential or a committee of it alone.
DensityParameters read(const torch::jit::Module &file, const std::vector<int> &atomic_numbers)
{
  const auto module = attribute(file, "module").toModule();
  if (is_class(module, "quorum_md.models.density", "DensityPotential"))
    return read_potential(module, atomic_numbers);
  if (is_charged(module) && !module.attr("adds_coulomb").toBool())
    return read_potential(module.attr("short_range").toModule(), atomic_numbers);
  if (!is_class(module, "quorum_md.models.committee", "Committee"))
    throw Unlike("it is not a built-in potential");
  const auto models = attribute(module, "models").toModule();
  if (models.named_children().size() != 1 || attribute(module, "has_baseline").toBool())
    throw Unlike("it is a committee of several models");
  auto p = read((*models.named_children().begin()).value, atomic_numbers);
  const auto names = attribute(module, "names").toListRef();
  if (p.n_members > 1 && names.at(0).toStringRef() != "energy_ensemble")
    throw Unlike("it leaves out the members");
  if (p.n_members > 1) scale_members(p, attribute(module, "alpha").toDouble());
  return p;
}

// Shortest cutoff of the built-in potentials that give the members of a module; 0 if others do.
double built_in_cutoff_A(const torch::jit::Module &module)
{
  if (is_class(module, "quorum_md.models.density", "DensityPotential"))
    return module.hasattr("cutoff_A") ? module.attr("cutoff_A").toDouble() : 0.0;
  if (is_charged(module)) return built_in_cutoff_A(module.attr("short_range").toModule());
  if (is_class(module, "quorum_md.models.committee", "Committee")) {
    const auto models = attribute(module, "models").toModule().children();
    auto n_left = models.size() - attribute(module, "has_baseline").toBool();
    double cutoff_A = HUGE_VAL;
    for (auto model = models.begin(); n_left > 0; ++model, n_left--)
      cutoff_A = std::min(cutoff_A, built_in_cutoff_A(*model));
    return cutoff_A;
  }
  const char *inner =
      is_class(module, "quorum_md.models.electrons", "HotElectrons") ? "committee" : "module";
  const bool wraps = module.hasattr(inner) && module.attr(inner).isModule();
  return wraps ? built_in_cutoff_A(module.attr(inner).toModule()) : 0.0;
}

}    // namespace

// An evaluator for the module of a metatomic file that holds the built-in potential, as `quorum fit`
// writes it, scaled by `quorum calibrate` or not; compared with `reference`, the same file in
// TorchScript, on a few atoms. With `on_gpu`, dynamics runs there. Throws Unlike if the kernel does not
// fit the file, and std::runtime_error if the GPU fails.
static std::unique_ptr<Evaluator> open_density_kernel(const torch::jit::Module &file,
                                                      Evaluator &reference, bool members,
                                                      const std::optional<gpu::Placement> &on_gpu)
{
  const auto &info = reference.info();
  DensityParameters p;
  try {
    p = read(file, info.atomic_numbers);
  } catch (const c10::Error &) {
    throw Unlike("its potential is written in another way");
  }
  if (info.has_baseline) throw Unlike("it has a baseline");
  if (!info.has_remainders) p.remainder_weights.clear();
  if (info.requests.size() != 1 || !info.requests[0].full ||
      std::abs(info.requests[0].cutoff_A - p.cutoff_A) > 1e-9)
    throw Unlike("its neighbour list is not that of its potential");
  const Threads threads = {[] { return at::get_num_threads(); }, [](int n, const auto &work) {
                             at::parallel_for(0, n, 1, [&](int64_t begin, int64_t end) {
                               work(int(begin), int(end), at::get_thread_num());
                             });
                           }};
  auto kernel = density_evaluator(p, info, members, threads);
  // a file of another version of this package may hold another formula under the same names
  const auto cluster = place_few_atoms(p.cutoff_A, info.atomic_numbers);
  const auto &rows = kernel->forward(cluster, true);
  const auto &expected = reference.forward(cluster, true);
  const std::vector<double> cotangents(kernel->n_columns(), 1.0 / kernel->n_columns());
  const double tolerance = info.single_precision ? 1e-4 : 1e-9;
  if (kernel->n_columns() != reference.n_columns() || !agree(rows, expected, tolerance) ||
      !agree(kernel->gradient(cotangents).edges_eV_A[0],
             reference.gradient(cotangents).edges_eV_A[0], 10.0 * tolerance))
    throw Unlike("its energies or forces are not those of the kernel");
  return on_gpu ? gpu::add_gpu(std::move(kernel), p, *on_gpu) : std::move(kernel);
}

}    // namespace quorum
