// libquorum_torch.so: a metatomic model file behind the interface of model/evaluator.h. It is one
// translation unit, because the headers of torch take most of the time to compile.
//
// Energies are taken per atom, and rows of centers are summed in double precision: totals of a
// float32 model would lose 10 meV at 2000 atoms. Gradients are taken with respect to positions,
// cell and edge vectors, which covers models that read any of them.

#include "model/density_model.cpp"

#include <ATen/ops/arange.h>
#include <ATen/ops/cat.h>
#include <ATen/ops/from_blob.h>
#include <ATen/ops/zeros.h>
#include <metatensor/torch.hpp>
#include <metatomic/torch/model.hpp>
#include <metatomic/torch/system.hpp>
#include <torch/csrc/autograd/autograd.h>
#include <torch/csrc/jit/runtime/graph_executor.h>
#include <torch/cuda.h>
#include <torch/script.h>

#include <dlfcn.h>

#include <filesystem>

namespace quorum {

namespace mta = metatomic_torch;
namespace mts = metatensor_torch;

// The reason of an exception in one line: the last line of a traceback, else the first.
static std::string reason(const std::exception &failure)
{
  std::string text = failure.what();
  if (const auto *error = dynamic_cast<const c10::Error *>(&failure))
    text = error->what_without_backtrace();
  const auto end = text.find_last_not_of(" \n\t");
  if (end == std::string::npos) return "unknown reason";
  text.resize(end + 1);
  const bool traceback = text.find("raceback") != std::string::npos;
  text = traceback ? text.substr(text.find_last_of('\n') + 1) : text.substr(0, text.find('\n'));
  // TorchScript puts the kind of an exception before its sentence: "builtins.ValueError: …"
  const auto colon = text.find(": ");
  const auto kind = text.substr(0, colon);
  const bool named = colon != std::string::npos && kind.find(' ') == std::string::npos &&
      (kind.rfind("builtins.", 0) == 0 || kind.rfind("torch.", 0) == 0);
  return named ? text.substr(colon + 2) : text;
}

// Silences warnings of torch and metatomic, which every rank would print. They are meant for their
// developers; wrong gradients, which matter to users, are measured.
class Quiet {
  struct Silence : c10::WarningHandler {
    void process(const c10::Warning &) override {}
  };
  Silence silence_;
  c10::WarningUtils::WarningHandlerGuard guard_{&silence_};
};

// Names of the extensions that a file declares, from the record that metatomic reads.
static std::string declared_extensions(const std::string &file)
{
  caffe2::serialize::PyTorchStreamReader archive(file);
  if (!archive.hasRecord("extra/extensions")) return "";
  const auto [data, size] = archive.getRecord("extra/extensions");
  const std::string text(static_cast<const char *>(data.get()), size);
  std::string names;
  const std::string key = "\"name\"";
  for (size_t k = text.find(key); k != std::string::npos; k = text.find(key, k + 1)) {
    const auto from = text.find('"', k + key.size());
    if (from == std::string::npos) break;
    const auto length = text.find('"', from + 1) - from - 1;
    names += (names.empty() ? "" : ", ") + text.substr(from + 1, length);
  }
  return names.empty() && text.find('{') != std::string::npos ? "one without a name" : names;
}

// Number of GPUs that torch sees. Without one it throws, with the first sentence of torch's warning
// (given once in a process): the driver may be too old.
static int count_gpus()
{
  struct Warnings : c10::WarningHandler {
    void process(const c10::Warning &warning) override { text += " (" + warning.msg() + ")"; }
    std::string text;
  } warnings;
  const c10::WarningUtils::WarningHandlerGuard guard(&warnings);
  if (torch::cuda::is_available()) return int(torch::cuda::device_count());
  auto end = warnings.text.find(". ");
  while (end != std::string::npos && std::islower(warnings.text[end + 2]))    // skip "e.g. this"
    end = warnings.text.find(". ", end + 2);
  throw std::runtime_error("device: cuda was asked for, but torch sees no GPU" +
                           warnings.text.substr(0, end) + (end == std::string::npos ? "" : ")") +
                           "; use device cpu");
}

// Returns the GPU that the options ask for; none for the CPU.
static std::optional<gpu::Placement> read_placement(const Options &options)
{
  const auto &name = options.device;
  if (name == "cpu") return std::nullopt;
  const auto number = name.rfind("cuda:", 0) == 0 ? name.substr(5) : "";
  const bool has_number = !number.empty() && number.find_first_not_of("0123456789") == number.npos;
  if (name != "cuda" && !has_number)
    throw std::runtime_error("device: got " + name + "; expected cpu, cuda or cuda:N");
  Dl_info c10{};    // in PACKAGES/torch/lib
  dladdr(reinterpret_cast<void *>(&c10::get_default_dtype), &c10);
  const auto packages = std::filesystem::path(c10.dli_fname).parent_path() / "../..";
  const int gpu = has_number ? int(std::min(std::strtol(number.c_str(), nullptr, 10), 999L))
                             : options.local_rank;
  return gpu::Placement{gpu, !has_number, packages, options.cache};
}

static torch::Device choose_gpu(const gpu::Placement &placement, const std::string &name)
{
  const int n_gpus = count_gpus();
  if (!placement.wraps && placement.number >= n_gpus)
    throw std::runtime_error("device: got " + name + ", but torch sees " + std::to_string(n_gpus) +
                             (n_gpus == 1 ? " GPU" : " GPUs") +
                             ", counted from 0; use device cuda");
  return {at::kCUDA, c10::DeviceIndex(placement.number % n_gpus)};
}

static torch::Tensor doubles(const std::vector<double> &values, at::IntArrayRef shape)
{
  return at::from_blob(const_cast<double *>(values.data()), shape, at::kDouble);
}

static mts::Module load(const Options &options)
{
  const auto &folder = options.extensions;
  if (!folder.empty() && !std::filesystem::is_directory(folder))
    throw std::runtime_error("extensions: the folder " + folder +
                             " does not exist; give the one exported with the model");
  std::string names;
  try {
    if (folder.empty()) names = declared_extensions(options.file);
  } catch (const c10::Error &) {
    throw std::runtime_error(options.file + ": cannot be loaded as a metatomic model (no torch "
                             "archive); expected a .pt file exported by metatomic");
  }
  if (!names.empty())
    throw std::runtime_error(options.file + ": needs native code (" + names + "), which runs as "
                             "you; if you trust it, give its folder by the keyword extensions");
  try {
    return mta::load_atomistic_model(
        options.file, folder.empty() ? c10::nullopt : c10::optional<std::string>(folder));
  } catch (const std::exception &failure) {
    const auto why = reason(failure);
    const bool extension = why.find("xtension") != std::string::npos;
    throw std::runtime_error(options.file + ": cannot be loaded as a metatomic model (" + why +
                             "); " +
                             (extension ? "give the folder of its extensions (keyword extensions)"
                                        : "expected a .pt file exported by metatomic"));
  }
}

// Gradients of the operators of sphericart (SOAP-BPNN), which defines them only in Python. Without them
// such models give wrong forces. An operator of the extension computes values and derivatives; this
// class adds the product for the backward pass.
//
// It maps (points, 3) and the largest l to (points, (l + 1)^2).
class Harmonics : public torch::autograd::Function<Harmonics> {
 public:
  static torch::Tensor forward(torch::autograd::AutogradContext *context, const torch::Tensor &xyz,
                               int64_t l_max, const std::string &name)
  {
    at::AutoDispatchBelowADInplaceOrView below;
    const auto both = c10::Dispatcher::singleton().findSchemaOrThrow(
        (name + "_with_gradients").c_str(), "");
    torch::jit::Stack stack = {xyz, l_max};
    both.callBoxed(stack);
    context->save_for_backward({stack.at(1).toTensor()});    // (points, 3, (l + 1)^2)
    return stack.at(0).toTensor();
  }

  static torch::autograd::variable_list backward(torch::autograd::AutogradContext *context,
                                                 torch::autograd::variable_list gradients)
  {
    const auto derivatives = context->get_saved_variables().at(0);
    return {derivatives.mul(gradients.at(0).unsqueeze(1)).sum(2), {}, {}};
  }
};

static void call_harmonics(const c10::OperatorHandle &handle, torch::jit::Stack *stack)
{
  const auto l_max = torch::jit::pop(*stack).toInt();
  const auto xyz = torch::jit::pop(*stack).toTensor();
  torch::jit::push(*stack, Harmonics::apply(xyz, l_max, handle.schema().name()));
}

// Call this after a model and its extensions have been loaded; it may be called again.
static void register_extension_gradients()
{
  // never freed, like the extensions themselves
  static auto *const libraries = new std::vector<std::unique_ptr<torch::Library>>();
  for (const std::string name : {"spherical_harmonics", "solid_harmonics"}) {
    const auto operation = c10::Dispatcher::singleton().findSchema({"sphericart_torch::" + name, ""});
    // no such extension, or Python or an earlier model has registered its gradients
    if (!operation || operation->hasKernelForDispatchKey(c10::DispatchKey::AutogradCPU) ||
        operation->hasKernelForDispatchKey(c10::DispatchKey::Autograd))
      continue;
    auto library = std::make_unique<torch::Library>(
        torch::Library::IMPL, "sphericart_torch", c10::DispatchKey::Autograd, __FILE__, __LINE__);
    library->impl(name.c_str(), torch::CppFunction::makeFromBoxedFunction<&call_harmonics>());
    libraries->push_back(std::move(library));
  }
}

// Converts only floating-point buffers, as Python does; Module::to converts tables of indices too.
static void convert(mts::Module &module, torch::Dtype dtype)
{
  std::vector<std::pair<torch::Tensor, torch::Tensor>> others;
  for (const auto &buffer : module.buffers())
    if (!buffer.is_floating_point()) others.emplace_back(buffer, buffer.clone());
  module.to(dtype);
  for (auto &[buffer, values] : others) buffer.set_data(values);
}

class TorchModel : public Evaluator {
 public:
  TorchModel(const Options &options) : module_(load(options))
  {
    register_extension_gradients();
    info_.has_extensions = !declared_extensions(options.file).empty();
    const auto capabilities =
        module_.run_method("capabilities").toCustomClass<mta::ModelCapabilitiesHolder>();
    const auto metadata = module_.run_method("metadata").toCustomClass<mta::ModelMetadataHolder>();
    const auto &supported = capabilities->supported_devices;
    const std::string kind = options.device == "cpu" ? "cpu" : "cuda";
    if (std::find(supported.begin(), supported.end(), kind) == supported.end())
      throw std::runtime_error("device: " + options.file + " does not run on " + kind);
    const auto dtype = options.dtype.empty() ? capabilities->dtype() : options.dtype;
    if (dtype != "float32" && dtype != "float64")
      throw std::runtime_error("dtype: got " + dtype + "; expected float32 or float64");
    dtype_ = dtype == "float32" ? at::kFloat : at::kDouble;
    info_.single_precision = dtype_ == at::kFloat;
    if (dtype != capabilities->dtype()) convert(module_, dtype_);
    module_.eval();

    for (const auto z : capabilities->atomic_types) info_.atomic_numbers.push_back(int(z));
    info_.declared_range_A = capabilities->engine_interaction_range("angstrom");
    for (const auto &item : module_.run_method("requested_neighbor_lists").toListRef()) {
      auto list = item.toCustomClass<mta::NeighborListOptionsHolder>();
      info_.requests.push_back({list->engine_cutoff("angstrom"), list->full_list()});
      lists_.push_back(list);
    }

    info_.built_in_cutoff_A = built_in_cutoff_A(module_);
    info_.charges_e = take_charges(module_);
    if (!info_.charges_e.empty()) info_.declared_range_A = info_.built_in_cutoff_A;
    const auto range = metadata->extra.find("quorum:data_range");
    if (range != metadata->extra.end()) info_.data_range = range->value();
    const auto scale = metadata->extra.find("quorum:member_scale");
    if (scale != metadata->extra.end()) info_.member_scale = scale->value();

    const auto offered = capabilities->outputs();
    const auto sigma = metadata->extra.find("quorum:baseline_sigma_eV");
    info_.has_baseline = sigma != metadata->extra.end();
    if (info_.has_baseline) {
      info_.sigma_eV = std::stod(sigma->value());
      if (!options.members)
        throw std::runtime_error(options.file + " has a weighted baseline, whose mixing needs the "
                                 "members; leave out `members off`");
    }
    const bool ensemble = options.members && offered.contains("energy_ensemble");
    if (!ensemble && !offered.contains("energy"))
      throw std::runtime_error(options.file + " has no output energy; use a model of energies");
    names_ = {ensemble ? "energy_ensemble" : "energy"};
    if (info_.has_baseline) names_.push_back("energy/baseline");
    for (const auto &name : names_) outputs_.insert(name, in_eV("atom"));
    info_.has_remainders = ensemble && offered.contains(REMAINDERS);
    use_device(options);
  }

  // `failure` says why the CUDA kernel does not run instead, if it should.
  void move_to(const gpu::Placement &placement, const Options &options, const std::string &failure)
  {
    device_ = choose_gpu(placement, options.device);
    module_.to(device_);
    use_device(options);
    info_.gpu = device_.str();
    if (!failure.empty()) info_.warning = failure + "; TorchScript runs, which is much slower";
  }

  const ModelInfo &info() const override { return info_; }
  int n_columns() const override { return n_columns_; }
  const std::vector<double> &forward(const Cluster &cluster, bool gradients) override
  {
    const Quiet quiet;
    try {
      torch::AutoGradMode mode(gradients);
      const auto result = run(cluster, outputs_, gradients, cluster.select);
      std::vector<torch::Tensor> columns;
      for (const auto &name : names_) {
        auto map = result.at(name).toCustomClass<mts::TensorMapHolder>();
        const auto block = mts::TensorMapHolder::block_by_id(map, 0);
        columns.push_back(rows_of_centers(block, cluster.n_centers));
      }
      const auto rows = columns.size() == 1 ? columns[0] : at::cat(columns, 1);
      n_columns_ = int(rows.size(1));
      totals_ = rows.sum(0);
      rows_ = to_vector(rows);
    } catch (const std::exception &failure) {
      throw std::runtime_error("the model does not run: " + reason(failure));
    }
    return rows_;
  }

  const Gradient &gradient(const std::vector<double> &cotangents, bool again) override
  {
    gradient_.positions_eV_A.clear();
    gradient_.cell_eV_A.fill(0.0);
    gradient_.edges_eV_A.assign(lists_.size(), {});
    if (!totals_.defined() || !totals_.requires_grad()) return gradient_;
    const Quiet quiet;
    try {
      const auto weights = doubles(cotangents, {int64_t(cotangents.size())}).to(device_);
      const auto grads =
          torch::autograd::grad({totals_}, leaves_, {weights}, /*retain_graph=*/again, false,
                                /*allow_unused=*/true);
      if (grads[0].defined()) gradient_.positions_eV_A = to_vector(grads[0]);
      if (grads[1].defined()) {
        const auto cell = to_vector(grads[1]);
        std::copy(cell.begin(), cell.end(), gradient_.cell_eV_A.begin());
      }
      for (size_t l = 0; l < lists_.size(); l++)
        if (grads[2 + l].defined()) gradient_.edges_eV_A[l] = to_vector(grads[2 + l]);
    } catch (const std::exception &failure) {
      throw std::runtime_error("the model has no gradients: " + reason(failure));
    }
    if (!again) totals_ = torch::Tensor();    // frees the graph
    return gradient_;
  }

  std::vector<double> remainders_eV(const Cluster &cluster) override
  {
    const Quiet quiet;
    try {
      const torch::NoGradGuard no_gradients;
      torch::Dict<std::string, mta::ModelOutput> outputs;
      outputs.insert(REMAINDERS, in_eV("system"));
      const auto result = run(cluster, outputs, false, true).at(REMAINDERS);
      const auto map = result.toCustomClass<mts::TensorMapHolder>();
      const auto values = mts::TensorMapHolder::block_by_id(map, 0)->values().to(at::kDouble);
      return to_vector(values.sub(values.mean()));
    } catch (const std::exception &failure) {
      throw std::runtime_error("the model does not run: " + reason(failure));
    }
  }

  // The C++ kernel that can replace this model. Throws Unlike if there is none.
  std::unique_ptr<Evaluator> kernel(const std::optional<gpu::Placement> &on_gpu)
  {
    if (on_gpu && !info_.single_precision) throw Unlike("on a GPU it needs dtype float32");
    return open_density_kernel(module_, *this, names_[0] == "energy_ensemble", on_gpu);
  }

 private:
  static constexpr const char *REMAINDERS = "quorum::remainders";

  void use_device(const Options &options)
  {
    const std::string dtype = info_.single_precision ? "float32" : "float64";
    info_.evaluator = "TorchScript (" + dtype + ", " + device_.str() + ")";
    if (info_.has_extensions) info_.evaluator += " with native code of " + options.extensions;
    const auto ints = torch::TensorOptions().dtype(at::kInt).device(device_);
    xyz_ = torch::make_intrusive<mts::LabelsHolder>("xyz", at::arange(3, ints).reshape({3, 1}));
    distance_ = torch::make_intrusive<mts::LabelsHolder>("distance", at::zeros({1, 1}, ints));
  }

  static mta::ModelOutput in_eV(const std::string &sample_kind)
  {
    auto output = torch::make_intrusive<mta::ModelOutputHolder>();
    output->set_unit("eV");
    output->set_sample_kind(sample_kind);
    return output;
  }

  // With `select`, the model is told which atoms are centers.
  c10::impl::GenericDict run(const Cluster &cluster,
                             const torch::Dict<std::string, mta::ModelOutput> &outputs,
                             bool gradients, bool select)
  {
    // the optimiser compiles again for every new number of atoms or pairs. That takes seconds on
    // a CPU, where no step is faster for it, and up to minutes on a GPU.
    const torch::jit::GraphOptimizerEnabledGuard optimiser(false);
    auto structure = system(cluster, gradients);
    c10::optional<mts::Labels> selected;
    if (select) {
      auto pairs = at::zeros({cluster.n_centers, 2}, at::kInt);
      pairs.select(1, 1) = at::arange(cluster.n_centers, at::kInt);
      selected = torch::make_intrusive<mts::LabelsHolder>(
          std::vector<std::string>{"system", "atom"}, pairs.to(device_), metatensor::assume_unique{});
    }
    auto options =
        torch::make_intrusive<mta::ModelEvaluationOptionsHolder>("angstrom", outputs, selected);
    return module_.forward({std::vector<mta::System>{structure}, options, false}).toGenericDict();
  }

  torch::Tensor leaf(const torch::Tensor &values, bool gradients)
  {
    // copy, as the caller owns the memory of `values`
    auto own = values.to(device_, dtype_, false, true);
    own.set_requires_grad(gradients);
    leaves_.push_back(own);
    return own;
  }

  mta::System system(const Cluster &cluster, bool gradients)
  {
    const auto n = int64_t(cluster.atomic_numbers.size());
    leaves_.clear();
    const auto ints = torch::TensorOptions().dtype(at::kInt);
    auto types = at::from_blob(const_cast<int32_t *>(cluster.atomic_numbers.data()), {n}, ints);
    auto positions = leaf(doubles(cluster.positions_A, {n, 3}), gradients);
    auto box = at::from_blob(const_cast<double *>(cluster.cell_A.data()), {3, 3}, at::kDouble);
    auto cell = leaf(box, gradients);
    auto pbc = at::from_blob(const_cast<bool *>(cluster.periodic.data()), {3}, at::kBool);
    auto result = torch::make_intrusive<mta::SystemHolder>(
        types.to(device_, at::kInt, false, true), positions, cell,
        pbc.to(device_, at::kBool, false, true));
    for (size_t l = 0; l < lists_.size(); l++) {
      const auto &list = cluster.edges[l];
      const auto m = int64_t(list.size());
      auto vectors = leaf(doubles(list.vectors_A, {m, 3, 1}), gradients);
      auto samples = at::zeros({m, 5}, ints);
      samples.slice(1, 0, 2).copy_(
          at::from_blob(const_cast<int32_t *>(list.pairs.data()), {m, 2}, ints));
      if (!list.shifts.empty())
        samples.slice(1, 2, 5).copy_(
            at::from_blob(const_cast<int32_t *>(list.shifts.data()), {m, 3}, ints));
      auto labels = torch::make_intrusive<mts::LabelsHolder>(edge_names_, samples.to(device_),
                                                             metatensor::assume_unique{});
      auto block = torch::make_intrusive<mts::TensorBlockHolder>(
          vectors, labels, std::vector<mts::Labels>{xyz_}, distance_);
      result->add_neighbor_list(lists_[l], block);
    }
    return result;
  }

  // Energies (n_centers, columns) in double precision, in the order of the centers.
  torch::Tensor rows_of_centers(const mts::TensorBlock &block, int n_centers) const
  {
    const auto names = block->samples()->names();
    const auto column = std::find(names.begin(), names.end(), "atom");
    if (column == names.end())
      throw std::runtime_error("it gives no energies per atom; use a model that does, or run it "
                               "with i-PI");
    auto values = block->values();
    values = values.reshape({values.size(0), -1});
    const auto atom =
        block->samples()->values().select(1, column - names.begin()).to(at::kCPU, at::kLong);
    const auto *atoms = atom.data_ptr<int64_t>();
    const auto stride = atom.stride(0);
    std::vector<int64_t> row(n_centers, -1);
    bool in_order = true;
    for (int64_t k = 0; k < atom.size(0); k++) {
      const auto a = atoms[k * stride];
      if (a < n_centers) row[a] = k;
      in_order = in_order && a == k;
    }
    if (std::find(row.begin(), row.end(), -1) != row.end())
      throw std::runtime_error("it left out the energies of some atoms");
    if (in_order) return values.slice(0, 0, n_centers).to(at::kDouble);
    const auto index = at::from_blob(row.data(), {n_centers}, at::kLong).to(device_);
    return values.index_select(0, index).to(at::kDouble);
  }

  ModelInfo info_;
  mts::Module module_;
  torch::Device device_ = at::kCPU;
  torch::Dtype dtype_ = at::kDouble;
  std::vector<mta::NeighborListOptions> lists_;
  std::vector<std::string> names_;
  torch::Dict<std::string, mta::ModelOutput> outputs_;
  mts::Labels xyz_, distance_;
  std::vector<std::string> edge_names_ = {"first_atom", "second_atom", "cell_shift_a",
                                          "cell_shift_b", "cell_shift_c"};
  std::vector<torch::Tensor> leaves_;    // positions, cell, edges of every list
  torch::Tensor totals_;
  std::vector<double> rows_;
  Gradient gradient_;
  int n_columns_ = 0;
};

static Evaluator *open_model(const Options &options)
{
  const auto on_gpu = read_placement(options);
  auto model = std::make_unique<TorchModel>(options);
  std::string failure;
  try {
    if (options.kernel != "off") return model->kernel(on_gpu).release();
  } catch (const Unlike &why) {
    if (options.kernel == "on")
      throw std::runtime_error("kernel on: there is none for " + options.file + " (" + why.what() +
                               "); use kernel auto");
  } catch (const std::runtime_error &error) {
    if (!on_gpu) throw;
    failure = "the CUDA kernel cannot run " + options.file + " (" + error.what() + ")";
    if (options.kernel == "on") throw std::runtime_error("kernel on: " + failure + "; use kernel auto");
  }
  if (on_gpu) model->move_to(*on_gpu, options, failure);
  return model.release();
}

}    // namespace quorum

extern "C" quorum::Evaluator *quorum_open_model(const quorum::Options &options, std::string &error)
{
  const quorum::Quiet quiet;
  try {
    return quorum::open_model(options);
  } catch (const std::exception &failure) {
    error = quorum::reason(failure);
    return nullptr;
  }
}
