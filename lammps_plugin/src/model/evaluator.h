// The interface of a model for the pair style, without torch and without LAMMPS.
//
// The pair style knows only this header; what implements it (torch.cpp) is opened when the
// style is used, so that an `lmp` that never uses it pays nothing for torch. Units: eV, Å.

#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <stdexcept>
#include <string>
#include <vector>

namespace quorum {

struct Options {
  std::string file;
  std::string extensions;    // folder of TorchScript extensions, empty: look beside the file
  std::string device = "cpu";
  std::string dtype;         // float32, float64, or empty: what the file declares
  bool members = true;       // false: only the output `energy` is evaluated
  std::string kernel = "auto";    // on, off, or auto: the hand-made code where the file has one
  int local_rank = 0;        // which GPU of the machine `device cuda` means
  std::string cache;         // folder for code that is compiled for a GPU; empty if there is none
};

// A neighbour list that the model asks for.
struct Request {
  double cutoff_A;
  bool full;    // both directions of every pair
};

struct EdgeList {
  std::vector<int32_t> pairs;       // 2 per edge: first and second
  std::vector<int32_t> shifts;      // 3 per edge: cells of the second; empty where all are zero
  std::vector<double> vectors_A;    // 3 per edge: from the first to the second

  size_t size() const { return pairs.size() / 2; }
  void clear()
  {
    pairs.clear();
    shifts.clear();
    vectors_A.clear();
  }
  void add(int first, int second, const std::array<int, 3> &shift, const double *vector_A)
  {
    const bool shifted = shift[0] || shift[1] || shift[2];
    if (shifts.empty() && shifted) shifts.assign(3 * size(), 0);
    if (!shifts.empty() || shifted) shifts.insert(shifts.end(), shift.begin(), shift.end());
    pairs.insert(pairs.end(), {first, second});
    vectors_A.insert(vectors_A.end(), vector_A, vector_A + 3);
  }
};

// Atoms and edges as a model gets them; the first n_centers atoms are those whose energies count.
struct Cluster {
  int n_centers = 0;
  std::vector<int32_t> atomic_numbers;
  std::vector<double> positions_A;          // 3 per atom
  std::array<double, 9> cell_A{};           // row per vector, zero where not periodic
  std::array<bool, 3> periodic{};
  std::vector<EdgeList> edges;              // one per request
  bool select = false;                      // tell the model which atoms are centers
  std::vector<int64_t> ids;                 // of the centers, where the model needs all ranks
};

struct Gradient {
  std::vector<double> positions_eV_A;             // 3 per atom; empty if the model reads none
  std::array<double, 9> cell_eV_A{};
  std::vector<std::vector<double>> edges_eV_A;    // 3 per edge, per request; empty if not read
};

// Atoms and full neighbour lists with a skin, as an MD code keeps them.
struct Lists {
  const std::vector<int> &centers;           // atoms whose energies count
  const std::vector<int> &atomic_numbers;    // 0: the model does not see this atom
  const double *positions_A;                 // 3 per atom
  const int *n_neighbors;
  const int *const *neighbors;
  int mask;                                  // bits of a neighbour that are its index
};

// Edges of some centers of `Lists`, with the gradient of the mean energy.
struct EdgeBlock {
  int n_centers;
  const int *centers;       // places in Lists::centers
  const int *first_edge;    // (centers + 1)
  const int *neighbors;     // per edge, the atom
  const double *x_A, *y_A, *z_A;
  const double *gradient_eV_A;    // 3 per edge
};
using EdgeSink = std::function<void(const EdgeBlock &)>;

// The atoms of a rank, for a model that finds their neighbours itself.
struct RankAtoms {
  int n_local;                               // ghosts follow
  const std::vector<int> &atomic_numbers;    // 0: the model does not see this atom
  const double *positions_A;                 // 3 per atom
  bool are_near;                             // they are those of the last call, a step further
};

// Of the mean energy of the local atoms.
struct AtomResults {
  const double *forces_eV_A;    // 3 per atom, ghosts too; they last until the next call
  std::array<double, 9> virial_eV{};
  std::vector<double> totals_eV{};    // of each column
};

struct ModelInfo {
  std::string evaluator;    // what runs the model, for the user to read
  std::vector<int> atomic_numbers;
  std::vector<Request> requests;
  double declared_range_A = 0.0;
  bool single_precision = false;
  bool is_kernel = false;       // the hand-made code runs it
  bool reads_atoms = false;     // it has `forward_atoms`
  std::string gpu;              // on which it runs in this process, if any
  std::string warning;          // why it does not run in the fastest way
  bool has_extensions = false;
  bool has_remainders = false;  // its members differ in all weights; see Evaluator::remainders_eV
  bool has_baseline = false;    // the last column is the baseline of a weighted baseline
  double sigma_eV = 0.0;        // its expected error
  double built_in_cutoff_A = 0.0;    // of the built-in potential, if all members are such
  std::string data_range;            // text of the range of their data, if the file has one
  std::string member_scale;          // text of the factor on a single member, unless it is 1
  // By atomic number; empty without charges. The energies of the model then lack the Coulomb energy.
  std::vector<double> charges_e;
  // of models that only Python can run: all ranks call them together
  bool whole_system = false, energies_per_atom = true;
  bool is_shared = false;       // their process evaluates other simulations too, in batches
  double seconds = 0.0;         // that the last evaluation took
  std::string sha256;
};

class Evaluator {
 public:
  virtual ~Evaluator() = default;
  virtual const ModelInfo &info() const = 0;
  // Columns (members, then the baseline if there is one) that the last forward gave.
  virtual int n_columns() const = 0;
  // Energies of the centers, row by row, n_columns per row. Throws std::runtime_error. The cluster
  // must stay as it is until the last gradient.
  virtual const std::vector<double> &forward(const Cluster &cluster, bool gradients) = 0;
  // Gradient of Σ_columns cotangent · Σ_centers energy, after a forward with gradients. It may be
  // asked for again, with other cotangents, as long as every call but the last says `again`; what
  // is returned lasts until the next call.
  virtual const Gradient &gradient(const std::vector<double> &cotangents, bool again = false) = 0;
  // What the members' energies of the centers have beyond the sums of their rows; the mean is 0. It
  // costs as much as forces. Call it after the last gradient of a forward with the same atoms.
  virtual std::vector<double> remainders_eV(const Cluster &)
  {
    return std::vector<double>(size_t(n_columns()), 0.0);
  }
  // From now on `forward` may take the next of several separate members in place of their mean.
  virtual void allow_turns(bool) {}
  // The processor time so far of other processes that evaluate the model for this rank.
  virtual double measure_remote_s() { return 0.0; }
  // True if `forward_lists` can be used: it saves the copies of all edges in a Cluster.
  virtual bool reads_lists() const { return false; }
  // Energies as by `forward`. All edges and their gradients go to `take`, block by block.
  virtual const std::vector<double> &forward_lists(const Lists &, const EdgeSink & /* take */)
  {
    throw std::runtime_error("it reads no neighbour lists");
  }
  virtual AtomResults forward_atoms(const RankAtoms &) { throw std::runtime_error("it reads no atoms"); }
  // After `forward_atoms`: a row for each local atom, and the remainders of the members.
  virtual std::vector<double> last_rows_eV() { return {}; }
  virtual std::vector<double> last_remainders_eV() { return {}; }
  // Promises that only these elements come, until the next call: a model may become faster then.
  virtual void use_elements(const std::vector<int> & /* atomic_numbers */) {}
};

}    // namespace quorum

// The one symbol of the torch part. On failure nullptr is returned and `error` says why.
extern "C" quorum::Evaluator *quorum_open_model(const quorum::Options &options,
                                                std::string &error);
