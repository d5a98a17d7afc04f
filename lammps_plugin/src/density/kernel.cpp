// The code for each kind of processor, and the evaluator that cuts a cluster into blocks for it.

#include "density/kernel.h"
#include "density/remainders.h"

#include <algorithm>
#include <cmath>
#include <numeric>
#include <stdexcept>
#include <utility>

namespace quorum {

DensityParameters with_elements(const DensityParameters &all, const std::vector<int> &numbers)
{
  std::vector<std::pair<int, int>> kept;    // species in the file, atomic number
  for (const auto &[number, species] : all.species_of_number)
    if (std::count(numbers.begin(), numbers.end(), number)) kept.emplace_back(species, number);
  std::sort(kept.begin(), kept.end());
  auto p = all;
  p.n_species = int(kept.size());
  p.species_of_number.clear();
  p.species_of_file.assign(size_t(all.n_species), -1);
  for (const auto &[species, number] : kept) {
    p.species_of_file[species] = int(p.species_of_number.size());
    p.species_of_number[number] = p.species_of_file[species];
  }
  for (auto *tensor : {&p.embedding, &p.scale, &p.shift, &p.gate, &p.bias_1, &p.reference_eV,
                       &p.mean_shift, &p.deviation_shift}) {
    const auto from = std::exchange(*tensor, {});
    const auto row = from.size() / size_t(all.n_species);
    for (const auto &[species, number] : kept)
      tensor->insert(tensor->end(), &from[species * row], &from[species * row] + row);
  }
  for (auto *tensor : {&p.pair_strength, &p.pair_length, &p.pair_inner, &p.pair_outer}) {
    const auto from = std::exchange(*tensor, {});
    for (const auto &first : kept)
      for (const auto &second : kept)
        tensor->push_back(from[size_t(first.first) * all.n_species + second.first]);
  }
  return p;
}

std::vector<double> embedded_mixing(const DensityParameters &p)
{
  const int row = p.n_radial * p.n_mixed;
  std::vector<double> result(size_t(4) * p.n_species * row, 0.0);
  for (int l = 0; l < 4; l++)
    for (int s = 0; s < p.n_species; s++)
      for (int a = 0; a < p.n_alchemical; a++) {
        const double weight = p.embedding[s * p.n_alchemical + a];
        const double *from = &p.mixing[size_t(l * p.n_alchemical + a) * row];
        double *to = &result[size_t(l * p.n_species + s) * row];
        for (int k = 0; k < row; k++) to[k] += weight * from[k];
      }
  return result;
}

namespace {

// First layer's weights of the products, where c_q c_q′ and c_q′ c_q are one feature.
std::vector<double> weights_of_products(const DensityParameters &p)
{
  std::vector<double> result;
  for (int l = 0; l < 4; l++)
    for (int partner = 0; partner < p.n_partners; partner++)
      for (int q = partner; q < p.n_mixed; q++) {
        auto row = [&](int first, int second) {
          const size_t product = (size_t(l) * p.n_mixed + first) * p.n_partners + second;
          return &p.weight_1[(p.n_mixed + product) * p.n_hidden_1];
        };
        const double *one = row(q, partner);
        const double *other = q < p.n_partners && q != partner ? row(partner, q) : nullptr;
        for (int h = 0; h < p.n_hidden_1; h++) result.push_back(one[h] + (other ? other[h] : 0.0));
      }
  return result;
}

// `kept` holds the tensors, in the precision of the arithmetic.
template <class Real>
Network<Real> network_of(const DensityParameters &p, bool members,
                         std::vector<std::vector<Real>> &kept)
{
  const auto keep = [&kept](const std::vector<double> &values) {
    return kept.emplace_back(values.begin(), values.end()).data();
  };
  auto net = bare_network<Real>(p, p.cutoff_A);
  // the fewer channels the better: mixing costs channels · radial · Q, for 16 harmonics
  const bool by_species = p.n_species <= p.n_alchemical;
  net.n_channels = by_species ? p.n_species : p.n_alchemical;
  net.embedding = by_species ? nullptr : keep(p.embedding);
  net.mixing = keep(by_species ? embedded_mixing(p) : p.mixing);
  net.scale = keep(p.scale);
  net.shift = keep(p.shift);
  net.linear = keep({p.weight_1.begin(), p.weight_1.begin() + size_t(p.n_mixed) * p.n_hidden_1});
  net.products = keep(weights_of_products(p));
  net.gate = keep(p.gate);
  net.bias_1 = keep(p.bias_1);
  net.weight_2 = keep(p.weight_2);
  net.bias_2 = keep(p.bias_2);
  const int k = members ? p.n_members : 0;
  net.n_columns = 1 + k;
  std::vector<double> heads;
  for (int h = 0; h < p.n_hidden_2; h++) {
    heads.push_back(p.mean_weight[h]);
    for (int m = 0; m < k; m++) heads.push_back(p.deviation_weight[size_t(h) * p.n_members + m]);
  }
  net.heads = keep(heads);
  return net;
}

// The screened nuclear repulsion, in double precision; formula and numbers are those of
// quorum_md.models.density. Few pairs ever come so close.
//
// Half of the energy of a pair at `r_A`, and half of its gradient times `weight` added to
// `gradient_eV_A`, unless that is null.
double repulsion_eV(const DensityParameters &p, int species, int neighbor, const double *r_A,
                    double weight, double *gradient_eV_A)
{
  const size_t pair = size_t(species) * p.n_species + neighbor;
  const double d = std::sqrt(r_A[0] * r_A[0] + r_A[1] * r_A[1] + r_A[2] * r_A[2]);
  const double inner = p.pair_inner[pair], outer = p.pair_outer[pair];
  if (d >= outer) return 0.0;
  constexpr double share[] = {0.18175, 0.50986, 0.28022, 0.02817};
  constexpr double decay[] = {3.19980, 0.94229, 0.40290, 0.20162};
  const double x = d / p.pair_length[pair];
  double screening = 0.0, slope = 0.0;
  for (int k = 0; k < 4; k++) {
    const double term = share[k] * std::exp(-decay[k] * x);
    screening += term;
    slope -= decay[k] / p.pair_length[pair] * term;
  }
  const double t = std::max((d - inner) / (outer - inner), 0.0);
  const double off = 1.0 - t * t * t * (10.0 - 15.0 * t + 6.0 * t * t);
  const double off_slope = -30.0 * t * t * (1.0 - t) * (1.0 - t) / (outer - inner);
  const double half = 0.5 * p.pair_strength[pair] / d;
  if (gradient_eV_A) {
    const double of_d =
        half * (slope * off + screening * off_slope - screening * off / d) * weight / d;
    for (int k = 0; k < 3; k++) gradient_eV_A[k] += of_d * r_A[k];
  }
  return half * screening * off;
}

// Everything one thread writes to while it works on a block.
template <class Real> class Desk {
 public:
  Block<Real> block{};
  Workspace<Real> work{};
  std::vector<int> species, first_edge, neighbors, neighbor_species;
  std::vector<double> gradient_eV_A;

  void make_room(const Network<Real> &net, const BlockCode<Real> &code, int n_edges)
  {
    if (!memory_.empty() && n_edges <= work.edge_capacity) return;
    // vectors may hold more than the edges there are
    work.edge_capacity = (n_edges + n_edges / 4 + 31) / 16 * 16;
    work.tables_filled = false;
    memory_ = lines(code.bytes(net, work.edge_capacity));
    work.memory = memory_.data();
    edges_ = lines(3 * sizeof(double) * work.edge_capacity);
    energies_ = lines(sizeof(Real) * net.n_columns * code.lanes);
    block.x_A = reinterpret_cast<double *>(edges_.data());
    block.y_A = block.x_A + work.edge_capacity;
    block.z_A = block.y_A + work.edge_capacity;
    block.energies_eV = reinterpret_cast<Real *>(energies_.data());
    neighbors.resize(work.edge_capacity);
    neighbor_species.resize(work.edge_capacity);
    gradient_eV_A.resize(3 * size_t(work.edge_capacity));
    species.resize(code.lanes);
    first_edge.resize(code.lanes + 1);
    block.neighbor_species = neighbor_species.data();
    block.gradient_eV_A = gradient_eV_A.data();
    block.species = species.data();
    block.first_edge = first_edge.data();
  }

 private:
  static Lines lines(size_t bytes) { return Lines(bytes / sizeof(Line) + 1); }
  Lines memory_, edges_, energies_;
};

template <class Real> class DensityEvaluator : public Evaluator {
 public:
  DensityEvaluator(const DensityParameters &p, const ModelInfo &info, bool members,
                   Threads threads) :
      all_(p), info_(info), members_(members), threads_(std::move(threads)),
      code_(code_for_this_processor<Real>())
  {
    info_.evaluator = std::string("kernel (") + (sizeof(Real) == 4 ? "float32" : "float64") + ", " +
        code_.processor + ")";
    info_.is_kernel = true;
    gradient_.edges_eV_A.resize(1);
    info_.has_remainders = members && !p.remainder_weights.empty();
    if (info_.has_remainders) {
      auto first_layer = weights_of_products(p);
      first_layer.insert(first_layer.begin(), p.weight_1.begin(),
                         p.weight_1.begin() + size_t(p.n_mixed) * p.n_hidden_1);
      remainders_ = std::make_unique<Remainders<Real>>(p, embedded_mixing(p), first_layer);
    }
    all_.remainder_weights = std::vector<double>();
    take(all_);
    species_in_file_ = species_of_number_;
  }

  void use_elements(const std::vector<int> &atomic_numbers) override
  {
    auto p = with_elements(all_, atomic_numbers);
    if (p.n_species && p.species_of_number != p_.species_of_number) take(std::move(p));
  }

  const ModelInfo &info() const override { return info_; }
  int n_columns() const override { return members_ ? p_.n_members : 1; }

  const std::vector<double> &forward(const Cluster &cluster, bool gradients) override
  {
    cluster_ = &cluster;
    with_gradients_ = gradients;
    sort_edges();
    sort_centers(cluster.n_centers, [&](int c) { return cluster.atomic_numbers[c]; });
    rows_.resize(size_t(cluster.n_centers) * n_columns());
    cotangents_.clear();
    if (gradients) cotangents_.assign(n_columns(), 1.0 / n_columns());
    pass(cotangents_, true);
    return rows_;
  }

  const Gradient &gradient(const std::vector<double> &cotangents, bool) override
  {
    if (!cluster_ || !with_gradients_)
      throw std::runtime_error("gradients were not asked for before the energies");
    if (cotangents != cotangents_) {
      cotangents_ = cotangents;
      pass(cotangents, false);
    }
    return gradient_;
  }

  std::vector<double> remainders_eV(const Cluster &cluster) override
  {
    if (!remainders_) return Evaluator::remainders_eV(cluster);
    cluster_ = &cluster;
    with_gradients_ = false;
    sort_edges();
    const auto &list = cluster.edges[0];
    const auto species = [&](int atom) { return species_in_file_[cluster.atomic_numbers[atom]]; };
    for (int c = 0; c < cluster.n_centers; c++) {
      for (int k = first_edge_[c]; k < first_edge_[c + 1]; k++) {
        const size_t edge = edge_order_.empty() ? k : edge_order_[k];
        remainders_->add_edge(species(list.pairs[2 * edge + 1]), &list.vectors_A[3 * edge]);
      }
      remainders_->add_center(species(c));
    }
    return remainders_->take_eV();
  }

  // Threads would add to the same forces.
  bool reads_lists() const override { return threads_.number() <= 1; }

  const std::vector<double> &forward_lists(const Lists &lists, const EdgeSink &take) override
  {
    cluster_ = nullptr;
    const int n_centers = int(lists.centers.size());
    sort_centers(n_centers, [&](int c) { return lists.atomic_numbers[lists.centers[c]]; });
    rows_.resize(size_t(n_centers) * n_columns());
    species_of_atom_.clear();
    for (const int number : lists.atomic_numbers)
      species_of_atom_.push_back(number ? species_of_number_[number] : -1);
    const auto head = head_of(std::vector<double>(n_columns(), 1.0 / n_columns()));
    if (desks_.empty()) desks_.resize(1);
    auto &desk = desks_[0];
    const auto &block = desk.block;
    for (int first = 0; first < n_centers; first += code_.lanes) {
      const int *centers = &center_order_[first];
      fill(desk, lists, centers, std::min(code_.lanes, n_centers - first));
      run(desk, centers, head.data(), 1.0, true);
      take({block.n_centers, centers, block.first_edge, desk.neighbors.data(), block.x_A, block.y_A,
            block.z_A, block.gradient_eV_A});
    }
    return rows_;
  }

 private:
  void take(DensityParameters p)
  {
    p_ = std::move(p);
    core_A_ = *std::max_element(p_.pair_outer.begin(), p_.pair_outer.end());
    tensors_.clear();
    net_ = network_of(p_, members_, tensors_);
    desks_.clear();
    // elements that do not come have a place, too: callers may list them
    species_of_number_.assign(all_.species_of_number.rbegin()->first + 1, 0);
    for (const auto &[number, species] : p_.species_of_number) species_of_number_[number] = species;
  }

  void sort_edges()
  {
    const auto &pairs = cluster_->edges[0].pairs;
    const int n_edges = int(pairs.size() / 2), n = cluster_->n_centers;
    first_edge_.assign(n + 1, 0);
    bool sorted = true;
    int before = 0;
    for (int k = 0; k < n_edges; k++) {
      const int first = pairs[2 * k];
      if (first < n) first_edge_[first + 1]++;
      sorted = sorted && first >= before;
      before = first;
    }
    std::partial_sum(first_edge_.begin(), first_edge_.end(), first_edge_.begin());
    edge_order_.clear();
    if (sorted) return;
    edge_order_.resize(first_edge_[n]);
    std::vector<int> next(first_edge_.begin(), first_edge_.end() - 1);
    for (int k = 0; k < n_edges; k++)
      if (pairs[2 * k] < n) edge_order_[next[pairs[2 * k]]++] = k;
  }

  // Blocks of one species need their constants filled into the lanes once.
  template <class Number> void sort_centers(int n, Number &&number_of)
  {
    std::vector<int> next(p_.n_species + 1, 0);
    for (int c = 0; c < n; c++) next[species_of_number_[number_of(c)] + 1]++;
    std::partial_sum(next.begin(), next.end(), next.begin());
    center_order_.resize(n);
    for (int c = 0; c < n; c++) center_order_[next[species_of_number_[number_of(c)]]++] = c;
  }

  // Weights of the last hidden layer in Σ cotangent · column.
  std::vector<Real> head_of(const std::vector<double> &cotangents) const
  {
    std::vector<Real> head;
    const double total = std::accumulate(cotangents.begin(), cotangents.end(), 0.0);
    for (int h = 0; h < p_.n_hidden_2; h++) {
      double sum = total * p_.mean_weight[h];
      for (int m = 0; members_ && m < p_.n_members; m++)
        sum += cotangents[m] * p_.deviation_weight[size_t(h) * p_.n_members + m];
      head.push_back(Real(sum));
    }
    return head;
  }

  void pass(const std::vector<double> &cotangents, bool energies)
  {
    const auto &list = cluster_->edges[0];
    auto &g = gradient_.edges_eV_A[0];
    std::vector<Real> head;
    const double total = std::accumulate(cotangents.begin(), cotangents.end(), 0.0);
    if (!cotangents.empty()) {
      // edges of others than centers have no gradient
      if (edge_order_.empty() && 3 * size_t(first_edge_.back()) == list.vectors_A.size())
        g.resize(list.vectors_A.size());
      else
        g.assign(list.vectors_A.size(), 0.0);
      head = head_of(cotangents);
    }
    const int lanes = code_.lanes, n_blocks = (cluster_->n_centers + lanes - 1) / lanes;
    const auto n_threads = size_t(std::max(threads_.number(), 1));
    if (desks_.size() < n_threads) desks_ = std::vector<Desk<Real>>(n_threads);
    threads_.run(n_blocks, [&](int begin, int end, int thread) {
      for (int b = begin; b < end; b++) {
        const int *centers = &center_order_[size_t(b) * lanes];
        fill(desks_[thread], centers, std::min(lanes, cluster_->n_centers - b * lanes));
        run(desks_[thread], centers, head.empty() ? nullptr : head.data(), total, energies);
        if (!head.empty()) keep_gradients(desks_[thread].block, centers);
      }
    });
  }

  // Puts n centers of the cluster and their edges on a desk.
  void fill(Desk<Real> &desk, const int *centers, int n) const
  {
    const auto &list = cluster_->edges[0];
    int n_edges = 0;
    for (int a = 0; a < n; a++) n_edges += first_edge_[centers[a] + 1] - first_edge_[centers[a]];
    desk.make_room(net_, code_, n_edges);
    // through pointers of its own, the loop over all edges is not slowed down by what might alias
    const double *vectors = list.vectors_A.data();
    const int32_t *pairs = list.pairs.data(), *numbers = cluster_->atomic_numbers.data();
    const int *order = edge_order_.empty() ? nullptr : edge_order_.data();
    const int *species_of_number = species_of_number_.data();
    double *x = desk.block.x_A, *y = desk.block.y_A, *z = desk.block.z_A;
    int *neighbor_species = desk.neighbor_species.data();
    int e = 0;
    for (int a = 0; a < n; a++) {
      const int c = centers[a], last = first_edge_[c + 1];
      desk.species[a] = species_of_number[numbers[c]];
      desk.first_edge[a] = e;
      for (int k = first_edge_[c]; k < last; k++, e++) {
        const size_t from = order ? order[k] : k;
        x[e] = vectors[3 * from];
        y[e] = vectors[3 * from + 1];
        z[e] = vectors[3 * from + 2];
        neighbor_species[e] = species_of_number[numbers[pairs[2 * from + 1]]];
      }
    }
    desk.block.n_centers = n;
    desk.block.n_edges = desk.first_edge[n] = e;
  }

  // Puts n centers of lists on a desk, with those of their neighbours that are within the cutoff.
  void fill(Desk<Real> &desk, const Lists &lists, const int *centers, int n) const
  {
    int n_listed = 0;
    for (int a = 0; a < n; a++) n_listed += lists.n_neighbors[lists.centers[centers[a]]];
    desk.make_room(net_, code_, n_listed);
    const double *positions = lists.positions_A, limit = p_.cutoff_A * p_.cutoff_A;
    const int *species_of_atom = species_of_atom_.data(), mask = lists.mask;
    double *x = desk.block.x_A, *y = desk.block.y_A, *z = desk.block.z_A;
    int *neighbors = desk.neighbors.data(), *neighbor_species = desk.neighbor_species.data();
    int e = 0;
    for (int a = 0; a < n; a++) {
      const int i = lists.centers[centers[a]], n_list = lists.n_neighbors[i], first = e;
      const int *list = lists.neighbors[i];
      const double *here = positions + 3 * size_t(i);
      const double here_x = here[0], here_y = here[1], here_z = here[2];
      desk.species[a] = species_of_atom[i];
      desk.first_edge[a] = first;
      // most of a list is skin: first the near atoms, without a branch that is hard to foresee
      int last = first;
      for (int k = 0; k < n_list; k++) {
        const int j = list[k] & mask;
        const double *there = positions + 3 * size_t(j);
        const double dx = there[0] - here_x, dy = there[1] - here_y, dz = there[2] - here_z;
        neighbors[last] = j;
        last += dx * dx + dy * dy + dz * dz < limit;
      }
      for (int k = first; k < last; k++) {
        const int j = neighbors[k];
        if (species_of_atom[j] < 0) continue;
        const double *there = positions + 3 * size_t(j);
        x[e] = there[0] - here_x;
        y[e] = there[1] - here_y;
        z[e] = there[2] - here_z;
        neighbors[e] = j;
        neighbor_species[e++] = species_of_atom[j];
      }
    }
    desk.block.n_centers = n;
    desk.block.n_edges = desk.first_edge[n] = e;
  }

  // Evaluates the block on a desk: the network, then the repulsion, whose gradient has the factor
  // `total`. With `energies`, the rows of the centers are written.
  void run(Desk<Real> &desk, const int *centers, const Real *cotangent, double total, bool energies)
  {
    auto &block = desk.block;
    const int lanes = code_.lanes, n = block.n_centers, n_columns = this->n_columns();
    double *x = block.x_A, *y = block.y_A, *z = block.z_A;
    block.cotangent = cotangent;
    for (int a = n; a < lanes; a++) desk.species[a] = desk.species[n - 1];
    // what fills the last vector must only be finite
    for (int k = block.n_edges; k < (block.n_edges + 15) / 16 * 16; k++) {
      x[k] = p_.cutoff_A;
      y[k] = z[k] = 0.0;
    }
    const bool is_close = code_.run(net_, block, desk.work) < core_A_;

    const double reach = core_A_ * core_A_;
    for (int a = 0; a < n; a++) {
      const int species = desk.species[a];
      double core_eV = 0.0;
      for (int k = desk.first_edge[a]; is_close && k < desk.first_edge[a + 1]; k++) {
        if (x[k] * x[k] + y[k] * y[k] + z[k] * z[k] >= reach) continue;
        const double r[3] = {x[k], y[k], z[k]};
        core_eV += repulsion_eV(p_, species, desk.neighbor_species[k], r, total,
                                cotangent ? block.gradient_eV_A + 3 * size_t(k) : nullptr);
      }
      if (!energies) continue;
      const double mean = double(block.energies_eV[a]) + p_.mean_shift[species] + core_eV +
          p_.reference_eV[species];
      double *row = &rows_[size_t(centers[a]) * n_columns];
      if (!members_) row[0] = mean;
      const double *shift = &p_.deviation_shift[size_t(species) * p_.n_members];
      const Real *deviation = block.energies_eV + lanes + a;
      for (int m = 0; members_ && m < n_columns; m++)
        row[m] = mean + (double(deviation[m * size_t(lanes)]) + shift[m]);
    }
  }

  // Copies the gradients of a block to the places of its edges in the cluster.
  void keep_gradients(const Block<Real> &block, const int *centers)
  {
    double *gradient = gradient_.edges_eV_A[0].data();
    for (int a = 0; a < block.n_centers; a++) {
      const double *from = block.gradient_eV_A + 3 * size_t(block.first_edge[a]);
      const size_t first = first_edge_[centers[a]], n = first_edge_[centers[a] + 1] - first;
      if (edge_order_.empty())
        std::copy_n(from, 3 * n, gradient + 3 * first);
      else
        for (size_t k = 0; k < n; k++)
          std::copy_n(from + 3 * k, 3, gradient + 3 * size_t(edge_order_[first + k]));
    }
  }

  DensityParameters all_;               // of the file
  DensityParameters p_;                 // restricted to the elements in use
  ModelInfo info_;
  bool members_;
  Threads threads_;
  std::vector<std::vector<Real>> tensors_;
  Network<Real> net_;
  const BlockCode<Real> code_;
  double core_A_ = 0.0;                 // atoms this close repel each other
  std::vector<int> species_of_number_, species_in_file_;
  std::unique_ptr<Remainders<Real>> remainders_;

  const Cluster *cluster_ = nullptr;    // of the last forward
  bool with_gradients_ = false;
  std::vector<int> first_edge_;         // (centers + 1)
  std::vector<int> edge_order_;         // edges by center; empty where they come so
  std::vector<int> species_of_atom_;    // of the last lists; -1: none
  std::vector<int> center_order_;       // centers by species
  std::vector<Desk<Real>> desks_;
  std::vector<double> rows_;
  Gradient gradient_;
  std::vector<double> cotangents_;      // to which gradient_ belongs
};

}    // namespace

std::unique_ptr<Evaluator> density_evaluator(const DensityParameters &parameters,
                                             const ModelInfo &info, bool members, Threads threads)
{
  if (info.single_precision)
    return std::make_unique<DensityEvaluator<float>>(parameters, info, members, std::move(threads));
  return std::make_unique<DensityEvaluator<double>>(parameters, info, members, std::move(threads));
}

}    // namespace quorum
