// The kernel of the built-in potential for callers outside C++ (quorum_md.models.compiled):
// energies, forces and virials of structures, and energies of one structure whose atoms stand still
// while elements change.

#include "common/cells.cpp"
#include "density/kept_neighbors.h"
#include "density/kernel.cpp"
#include "gpu/committee.cpp"
#include "gpu/device.cpp"
#include "gpu/engine.cpp"
#include "gpu/weights.cpp"

#include "density/code.cpp"    // ends with code for other processors

#include <cstdio>
#include <initializer_list>
#include <utility>

using namespace quorum;

extern "C" {

// Sizes and tensors, in the order of DensityParameters; numbers: atomic number of every species.
struct QuorumDensity {
  DensitySizes sizes;
  int single_precision;
  double cutoff_A;
  const int *numbers;
  const double *tensors[18];
  int64_t lengths[18];
  const double *remainder_weights;
  int64_t n_remainder_weights;
  const double *remainder_head;    // as long as mean_weight, or null where it is the same
};

// Edges (n_edges, 2) of a full list in any order, and the vectors along them. Where there are
// cotangents, one per member, forces (N, 3) and virial (3, 3) are those of that sum over members.
struct QuorumStructure {
  int n_threads;
  int64_t n_atoms, n_edges;
  const int32_t *numbers;
  const int64_t *pairs;
  const double *vectors_A, *cotangents;
  double *rows_eV, *forces_eV_A, *virial_eV;
};

// The same for atoms whose neighbours are yet to be found. A slot is the place of a structure in a
// batch: its neighbours are kept for the next call. The cell has three independent rows.
struct QuorumAtoms {
  int n_threads, slot;
  int64_t n_atoms;
  int periodic[3];
  double cell_A[9];
  const int32_t *numbers;
  const double *positions_A, *cotangents;
  double *rows_eV, *forces_eV_A, *virial_eV;
};

// Structures for a GPU, whose atoms follow each other; see gpu::Systems. Results that are null are
// not asked for. Rows have the members and then their mean.
struct QuorumBatch {
  int n_systems;
  const int32_t *first_atom, *numbers, *periodic;
  const double *cells_A, *positions_A;
  double *rows_eV, *forces_eV_A, *virials_eV, *remainders_eV;
};

// Positions: the neighbours `second` of atom i and the vectors to them are first_edge[i] up to
// first_edge[i + 1]. Question q: energies of the centers center_starts[q] up to center_starts[q + 1]
// if the sites site_starts[q] up to site_starts[q + 1] had other elements than `numbers` says.
struct QuorumQuestions {
  int n_threads;
  int64_t n_atoms;
  const int64_t *first_edge, *second;
  const double *vectors_A;
  int32_t *numbers;    // changed during the call, and restored
  int64_t n_questions;
  const int64_t *center_starts, *centers, *site_starts, *sites;
  const int32_t *site_numbers;
};

// Atoms that stand still while a network learns: edges of atom i are first_edge[i] up to
// first_edge[i + 1]. What is null is not given, or not asked for; see Still, with numbers in the
// precision that is said. gradient: (E, 3).
struct QuorumStill {
  int single_precision, n_species, n_alchemical, n_radial;
  double cutoff_A;
  int64_t n_atoms;
  const int64_t *first_edge, *neighbor_species;
  const void *vectors_A, *embedding, *directions, *cotangent;
  void *density, *to_embedding, *gradient;
};

// One step of the training; see Lesson, with numbers in the precision that is said. Weights and their
// slopes are in the order of Slopes. Without `memory`, only `n_bytes` is set, to its length; without
// slopes, the step is predicted.
struct QuorumLesson {
  DensitySizes sizes;
  int single_precision;
  double cutoff_A;
  int64_t n_atoms, n_bytes;
  const long long *first_edge, *species, *owner, *second;
  void *vectors_A, *memory, *energies, *forces, *virials;
  void *weights[9], *slopes[9];
};

}

namespace {

constexpr int CENTERS_AT_ONCE = 4096;
constexpr size_t SLOTS = 64;    // later structures of a batch share the last one

DensityParameters read_parameters(const QuorumDensity &from)
{
  DensityParameters p{from.sizes};
  p.cutoff_A = from.cutoff_A;
  if (!p.has_sizes()) throw std::runtime_error("its sizes are unexpected");
  std::vector<double> *const tensors[18] = {
      &p.embedding, &p.mixing, &p.scale, &p.shift, &p.weight_1, &p.gate,
      &p.bias_1, &p.weight_2, &p.bias_2, &p.reference_eV, &p.mean_weight, &p.mean_shift,
      &p.deviation_weight, &p.deviation_shift, &p.pair_strength, &p.pair_length, &p.pair_inner,
      &p.pair_outer};
  for (int k = 0; k < 18; k++)
    tensors[k]->assign(from.tensors[k], from.tensors[k] + from.lengths[k]);
  p.remainder_weights.assign(from.remainder_weights,
                             from.remainder_weights + from.n_remainder_weights);
  if (from.remainder_head)
    p.remainder_head.assign(from.remainder_head, from.remainder_head + p.mean_weight.size());
  for (const double range_A : p.pair_outer)    // one such number would hide the repulsion of all
    if (std::isnan(range_A))
      throw std::runtime_error("a range of its repulsion is not a number; fit the model again");
  for (int s = 0; s < p.n_species; s++) p.species_of_number[from.numbers[s]] = s;
  return p;
}

class Kernel {
 public:
  explicit Kernel(const QuorumDensity &from)
  {
    const auto p = read_parameters(from);
    ModelInfo info;
    info.single_precision = from.single_precision != 0;
    info.requests = {{p.cutoff_A, true}};
    info.atomic_numbers.assign(from.numbers, from.numbers + p.n_species);
    for (int s = 0; s < p.n_species; s++) {
      const auto number = size_t(from.numbers[s]);
      if (number >= place_of_number_.size()) place_of_number_.resize(number + 1, -1);
      place_of_number_[number] = s;
    }
    kernel_ = density_evaluator(p, info, true, {[this] { return n_threads_; },
                                                [this](int n, const auto &work) {
                                                  share_among(n_threads_, n, work);
                                                }});
    cluster_.edges.resize(1);
  }

  void evaluate(const QuorumStructure &of)
  {
    clear();
    need_atoms(of.pairs, of.pairs + 2 * of.n_edges, of.n_atoms);
    cluster_.edges[0].pairs.assign(of.pairs, of.pairs + 2 * of.n_edges);
    cluster_.edges[0].vectors_A.assign(of.vectors_A, of.vectors_A + 3 * of.n_edges);
    evaluate_edges(of);
  }

  void evaluate(const QuorumAtoms &of)
  {
    find_edges(of);
    evaluate_edges(of);
  }

  void remainders(const QuorumAtoms &of)
  {
    find_edges(of);
    take_atoms(of);
    const auto sums_eV = kernel_->remainders_eV(cluster_);
    std::copy(sums_eV.begin(), sums_eV.end(), of.rows_eV);
  }

  void answer(const QuorumQuestions &asked, double *rows)
  {
    clear();
    n_threads_ = std::max(asked.n_threads, 1);
    need_atoms(asked.sites, asked.sites + asked.site_starts[asked.n_questions], asked.n_atoms);
    need_atoms(asked.centers, asked.centers + asked.center_starts[asked.n_questions], asked.n_atoms);
    use_elements({{asked.numbers, asked.n_atoms},
                  {asked.site_numbers, asked.site_starts[asked.n_questions]}});
    for (int64_t q = 0; q < asked.n_questions; q++) {
      const auto first = asked.site_starts[q], last = asked.site_starts[q + 1];
      before_.clear();
      for (auto k = first; k < last; k++)
        before_.push_back(std::exchange(asked.numbers[asked.sites[k]], asked.site_numbers[k]));
      for (int64_t c = asked.center_starts[q]; c < asked.center_starts[q + 1]; c++) {
        add(asked, asked.centers[c]);
        if (int(cluster_.atomic_numbers.size()) >= CENTERS_AT_ONCE) rows = forward(rows);
      }
      // backwards, for a site that is named twice
      for (auto k = last; k-- > first;) asked.numbers[asked.sites[k]] = before_[size_t(k - first)];
    }
    forward(rows);
  }

 private:
  void find_edges(const QuorumAtoms &of)
  {
    Box box;
    std::copy_n(of.cell_A, 9, box.vectors_A.begin());
    std::copy_n(of.periodic, 3, box.periodic.begin());
    neighbors_[std::min(size_t(of.slot), SLOTS)].edges_of(
        of.positions_A, size_t(of.n_atoms), box, kernel_->info().requests[0].cutoff_A,
        std::max(of.n_threads, 1), cluster_.edges[0]);
  }

  template <class Structure> void take_atoms(const Structure &of)
  {
    n_threads_ = std::max(of.n_threads, 1);
    cluster_.n_centers = int(of.n_atoms);
    cluster_.atomic_numbers.assign(of.numbers, of.numbers + of.n_atoms);
    use_elements({{of.numbers, of.n_atoms}});
  }

  // Evaluates a structure whose edges are in the cluster.
  template <class Structure> void evaluate_edges(const Structure &of)
  {
    take_atoms(of);
    const auto &rows = kernel_->forward(cluster_, of.cotangents != nullptr);
    std::copy(rows.begin(), rows.end(), of.rows_eV);
    if (!of.cotangents) return;
    const std::vector<double> cotangents(of.cotangents, of.cotangents + kernel_->n_columns());
    const double *slope = kernel_->gradient(cotangents).edges_eV_A[0].data();
    const auto &edges = cluster_.edges[0];
    std::fill_n(of.forces_eV_A, 3 * of.n_atoms, 0.0);
    double virial_eV[9] = {};    // in registers: the caller's might be where the forces are
    for (size_t e = 0; e < edges.size(); e++) {
      double *first = of.forces_eV_A + 3 * size_t(edges.pairs[2 * e]);
      double *second = of.forces_eV_A + 3 * size_t(edges.pairs[2 * e + 1]);
#pragma GCC unroll 3
      for (int d = 0; d < 3; d++) {
        const double g = slope[3 * e + d];
        first[d] += g;
        second[d] -= g;
#pragma GCC unroll 3
        for (int c = 0; c < 3; c++) virial_eV[3 * c + d] -= edges.vectors_A[3 * e + c] * g;
      }
    }
    for (int k = 0; k < 9; k++) of.virial_eV[k] = 0.5 * (virial_eV[k] + virial_eV[k % 3 * 3 + k / 3]);
  }

  static void need_atoms(const int64_t *first, const int64_t *last, int64_t n_atoms)
  {
    uint64_t most = 0;    // unsigned, so that negative numbers are too large
    for (auto atom = first; atom != last; atom++) most = std::max(most, uint64_t(*atom));
    if (first != last && most >= uint64_t(n_atoms))
      throw std::runtime_error("got atom " + std::to_string(int64_t(most)) + " of " +
                               std::to_string(n_atoms) + ", counted from 0");
  }

  int place_of(int number) const
  {
    const int place = size_t(number) < place_of_number_.size() ? place_of_number_[size_t(number)] : -1;
    if (place < 0) refuse(number);
    return place;
  }

  // Restricts the kernel to the elements of one call, so that no result depends on an earlier call.
  // `given` has arrays of atomic numbers, with their lengths.
  void use_elements(std::initializer_list<std::pair<const int32_t *, int64_t>> given)
  {
    std::vector<char> is_used(kernel_->info().atomic_numbers.size(), 0);
    for (const auto &[numbers, n] : given)
      for (int64_t k = 0; k < n; k++) is_used[size_t(place_of(numbers[k]))] = 1;
    if (is_used == is_used_) return;
    is_used_ = is_used;
    std::vector<int> used;
    for (size_t place = 0; place < is_used.size(); place++)
      if (is_used[place]) used.push_back(kernel_->info().atomic_numbers[place]);
    kernel_->use_elements(used);
  }

  // Not inlined: the loop over edges would be slower with it.
  [[noreturn, gnu::noinline]] static void refuse(int number)
  {
    throw std::runtime_error("it has no element " + std::to_string(number));
  }

  void add(const QuorumQuestions &asked, int64_t center)
  {
    auto &edges = cluster_.edges[0];
    const int row = int(cluster_.atomic_numbers.size());
    cluster_.atomic_numbers.push_back(asked.numbers[center]);
    place_of(asked.numbers[center]);
    const auto first = asked.first_edge[center], last = asked.first_edge[center + 1];
    for (auto e = first; e < last; e++)
      edges.pairs.insert(edges.pairs.end(), {row, place_of(asked.numbers[asked.second[e]])});
    edges.vectors_A.insert(edges.vectors_A.end(), asked.vectors_A + 3 * first,
                           asked.vectors_A + 3 * last);
  }

  double *forward(double *rows)
  {
    const int n = int(cluster_.atomic_numbers.size());
    if (n == 0) return rows;
    cluster_.n_centers = n;
    // one atom of every element is the neighbour of all: the kernel sees elements and vectors only
    for (const int z : kernel_->info().atomic_numbers) cluster_.atomic_numbers.push_back(z);
    auto &edges = cluster_.edges[0];
    for (size_t k = 1; k < edges.pairs.size(); k += 2) edges.pairs[k] += n;
    const auto &result = kernel_->forward(cluster_, false);
    rows = std::copy(result.begin(), result.end(), rows);
    clear();
    return rows;
  }

  void clear()
  {
    cluster_.edges[0].clear();
    cluster_.atomic_numbers.clear();
  }

  int n_threads_ = 1;
  std::vector<int> place_of_number_;    // -1: no such element
  std::vector<char> is_used_;           // by the kernel as it is, for each element
  std::unique_ptr<Evaluator> kernel_;
  Cluster cluster_;
  std::array<KeptNeighbors, SLOTS + 1> neighbors_;
  std::vector<int32_t> before_;
};

void evaluate_batch(gpu::Committee &committee, const QuorumBatch &of)
{
  const int n = of.n_systems, n_atoms = of.first_atom[n];
  const gpu::Systems systems{{of.first_atom, of.first_atom + n + 1}, n_atoms,
                             {of.numbers, of.numbers + n_atoms}, {of.cells_A, of.cells_A + 9 * n},
                             {of.periodic, of.periodic + 3 * n}};
  const double *forces_eV_A = committee.evaluate(systems, of.positions_A, false);
  auto &engine = committee.engine();
  const auto give = [](const std::vector<double> &values, double *to) {
    std::copy(values.begin(), values.end(), to);
  };
  if (of.forces_eV_A) std::copy_n(forces_eV_A, 3 * size_t(n_atoms), of.forces_eV_A);
  if (of.rows_eV) give(engine.atom_energies_eV(), of.rows_eV);
  if (of.virials_eV) give(engine.virials_eV(), of.virials_eV);
  if (of.remainders_eV) give(engine.remainders_eV(), of.remainders_eV);
}

template <class Real> void teach(QuorumLesson &of)
{
  const auto reals = [](void *start) { return static_cast<Real *>(start); };
  const auto tensors = [&](void *const *t) {
    return Slopes<Real>{reals(t[0]), reals(t[1]), reals(t[2]), reals(t[3]), reals(t[4]),
                        reals(t[5]), reals(t[6]), reals(t[7]), reals(t[8])};
  };
  const auto net = lesson_network(of.sizes, of.cutoff_A, tensors(of.weights));
  const Lesson<Real> lesson{long(of.n_atoms), of.first_edge,      of.species,
                            of.owner,         of.second,          reals(of.vectors_A),
                            of.memory,        reals(of.energies), reals(of.forces),
                            reals(of.virials)};
  const auto code = code_for_this_processor<Real>();
  if (!of.memory)
    of.n_bytes = int64_t(code.lesson_bytes(net, lesson));
  else if (!of.slopes[0])
    code.predict(net, lesson);
  else
    code.learn(net, lesson, tensors(of.slopes));
}

template <class Real> void train(const QuorumStill &of)
{
  auto net = bare_network<Real>({of.n_species, of.n_radial, of.n_alchemical, 0, 0, 0, 0, 0},
                                of.cutoff_A);
  net.embedding = static_cast<const Real *>(of.embedding);
  const auto code = code_for_this_processor<Real>();
  const auto *vectors = static_cast<const Real *>(of.vectors_A);
  auto at = [](auto *start, int64_t n) {    // of numbers of this precision, null where there are none
    return start ? static_cast<Real *>(const_cast<void *>(start)) + n : nullptr;
  };
  const int64_t n_own = int64_t(of.n_alchemical) * of.n_radial;
  Desk<Real> desk;
  for (int64_t atom = 0; atom < of.n_atoms; atom += code.lanes) {
    const int64_t last = std::min(atom + code.lanes, of.n_atoms), begin = of.first_edge[atom];
    const int n_edges = int(of.first_edge[last] - begin);
    desk.make_room(net, code, n_edges);
    auto &block = desk.block;
    block.n_centers = int(last - atom);
    block.n_edges = n_edges;
    for (int64_t i = atom; i <= last; i++) desk.first_edge[i - atom] = int(of.first_edge[i] - begin);
    for (int e = 0; e < n_edges; e++) {
      desk.neighbor_species[e] = int(of.neighbor_species[begin + e]);
      const Real *r = vectors + 3 * (begin + e);
      block.x_A[e] = r[0];
      block.y_A[e] = r[1];
      block.z_A[e] = r[2];
    }
    for (int e = n_edges; e < std::min(n_edges + 16, desk.work.edge_capacity); e++)
      block.x_A[e] = block.y_A[e] = block.z_A[e] = 1.0;    // vectors may reach beyond the edges
    code.train(net, block, desk.work,
               {long(of.n_atoms), at(of.directions, 3 * begin), at(of.cotangent, n_own * atom),
                at(of.density, n_own * atom), at(of.to_embedding, 0)});
    if (of.gradient) std::copy_n(block.gradient_eV_A, 3 * n_edges, at(of.gradient, 3 * begin));
  }
}

template <class Work> int without_exceptions(char *problem, int length, Work work)
{
  try {
    work();
    return 0;
  } catch (const std::exception &failure) {
    std::snprintf(problem, size_t(length), "%s", failure.what());
    return 1;
  }
}

}    // namespace

// A function that fails leaves its reason in `problem`, and returns nullptr, or 1 in place of 0.
extern "C" {

void *quorum_density_open(const QuorumDensity *from, char *problem, int length)
{
  void *result = nullptr;
  without_exceptions(problem, length, [&] { result = new Kernel(*from); });
  return result;
}

int quorum_density_evaluate(void *handle, const QuorumStructure *of, char *problem, int length)
{
  return without_exceptions(problem, length, [&] { static_cast<Kernel *>(handle)->evaluate(*of); });
}

int quorum_density_atoms(void *handle, const QuorumAtoms *of, char *problem, int length)
{
  return without_exceptions(problem, length, [&] { static_cast<Kernel *>(handle)->evaluate(*of); });
}

// Writes one row, with the remainders of the members in eV.
int quorum_density_remainders(void *handle, const QuorumAtoms *of, char *problem, int length)
{
  return without_exceptions(problem, length, [&] { static_cast<Kernel *>(handle)->remainders(*of); });
}

// Rows of the members in eV, question by question, center by center.
int quorum_density_answers(void *handle, const QuorumQuestions *asked, double *rows, char *problem,
                           int length)
{
  return without_exceptions(problem, length,
                            [&] { static_cast<Kernel *>(handle)->answer(*asked, rows); });
}

int quorum_density_train(const QuorumStill *of, char *problem, int length)
{
  return without_exceptions(problem, length, [&] {
    of->single_precision ? train<float>(*of) : train<double>(*of);
  });
}

int quorum_density_lesson(QuorumLesson *of, char *problem, int length)
{
  return without_exceptions(problem, length, [&] {
    of->single_precision ? teach<float>(*of) : teach<double>(*of);
  });
}

// `name` gets that of the GPU, in up to 100 bytes.
void *quorum_density_open_gpu(const QuorumDensity *from, int number, const char *packages,
                              const char *cache, char *name, char *problem, int length)
{
  gpu::Committee *result = nullptr;
  without_exceptions(problem, length, [&] {
    result = new gpu::Committee(read_parameters(*from), {number, false, packages, cache});
    std::snprintf(name, 100, "%s", result->device_name().c_str());
  });
  return result;
}

int quorum_density_batch(void *handle, const QuorumBatch *of, char *problem, int length)
{
  return without_exceptions(problem, length,
                            [&] { evaluate_batch(*static_cast<gpu::Committee *>(handle), *of); });
}

void quorum_density_close_gpu(void *handle)
{
  delete static_cast<gpu::Committee *>(handle);
}

void quorum_density_close(void *handle)
{
  delete static_cast<Kernel *>(handle);
}
}
