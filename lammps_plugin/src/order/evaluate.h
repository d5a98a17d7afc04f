// Values, bias, forces and virial of a program for successive structures, on any number of ranks.

#pragma once

#include "common/cells.h"
#include "common/team.h"
#include "order/program.h"

#include <memory>

namespace quorum::order {

using Array = std::vector<double>;

// Pairs of atoms within a cutoff.
struct Bonds {
  std::vector<int32_t> first, second;
  Array vectors, lengths;    // from the first atom to the second, 3 each

  size_t size() const { return lengths.size(); }
  void resize(size_t n);
};

// Finds the pairs of successive structures, from a neighbour list that is kept while it is valid. Every
// rank has all positions, and the pairs of some atoms. Its share depends only on the numbers of the
// atoms, so that the ranks need not renew their lists together.
class BondFinder {
 public:
  BondFinder(double cutoff, int rank, int n_ranks) :
      cutoff_(cutoff), reach_((1 + SKIN) * cutoff), rank_(rank), n_ranks_(n_ranks)
  {
  }
  double cutoff() const { return cutoff_; }
  // All pairs and images not further apart than the cutoff, each once on one rank.
  const Bonds &find(const Array &positions, const Box &box);

 private:
  static constexpr double SKIN = 0.18;    // part of the cutoff: wider lists last longer and cost more

  bool follow(const Array &positions, const Box &box);
  void make_list(const Array &positions, const Box &box);

  double cutoff_, reach_;
  int rank_, n_ranks_;
  Box box_;                        // box in which the list was made
  Array start_fractions_, unwrapped_;    // positions without jumps between images
  std::vector<int32_t> first_, second_, shifts_;
  Bonds bonds_;
};

// The shortest of a vector's images.
std::array<double, 3> nearest_image(const std::array<double, 3> &vector, const Box &box);

// True if no two images of an atom are closer than the distance.
bool images_apart(const Box &box, double distance);

// Pairs and centres of one action. `forward` (`backward`) is 1 for a pair whose first (second) atom is
// a centre and the other its neighbour, else 0. Both are empty if this holds for all pairs.
struct Scene {
  std::shared_ptr<const Bonds> bonds;
  std::vector<int> centres;
  Array forward, backward;
  std::vector<int> kinds;    // kind of each atom, if neighbours have names
  size_t n_atoms = 0;
  const Team *team = nullptr;
};

// An order parameter of all atoms in one structure, and its backward pass. Every rank has the
// values of all atoms and a share of the pairs; sums over pairs are added up over ranks. Where PLUMED
// divides 0 by 0, for an atom without neighbours, the value is 0 and has no gradient.
class Evaluated {
 public:
  explicit Evaluated(Scene given) :
      scene(std::move(given)), values(scene.n_atoms, 0.0), slopes(scene.n_atoms, 0.0)
  {
  }
  virtual ~Evaluated() = default;

  // `component` sums the values of the centres; `pull` adds the gradient of slope × it to `slopes`.
  virtual double component(const Component &component) const;
  virtual void pull(const Component &component, double slope);
  // Gradient of the bias with respect to the vectors of the pairs, 3 each.
  virtual Array backward() = 0;

  const Bonds &bonds() const { return *scene.bonds; }
  // Factor of the sum over centres in a component.
  double share(const Component &component) const
  {
    const bool mean = component.kind == Component::MEAN || component.kind == Component::VMEAN;
    return mean ? 1 / double(scene.centres.size()) : component.kind == Component::HALF ? 0.5 : 1.0;
  }

  Scene scene;
  Array values, slopes;    // per atom; 0 for atoms that are not centres

 protected:
  // Sums over the pairs of each centre. A pair has `width` numbers for either of its ends.
  Array by_atom(size_t width, const Array &at_first, const Array &at_second) const;
  // Gradient of Σ per_atom × by_atom, from the gradients of the parts.
  Array pulled(size_t width, const Array &per_atom, const Array &first, const Array &second) const;
  // 1 if the first (second) atom of a pair counts as a centre, else 0.
  double first_counts(size_t e) const { return scene.forward.empty() ? 1.0 : scene.forward[e]; }
  double second_counts(size_t e) const { return scene.backward.empty() ? 1.0 : scene.backward[e]; }
};

// order/colvar_values.cpp, order/steinhardt.cpp
std::unique_ptr<Evaluated> evaluate_colvar(const Colvar &colvar, Scene scene, Evaluated *of);
std::unique_ptr<Evaluated> evaluate_bond_order(const Colvar &colvar, Scene scene, Evaluated *of);

// Results for one structure, in the input's units.
struct Result {
  Array values;                      // in the order of the program's names
  double bias = 0.0;
  Array forces;                      // 3 per atom, on all ranks
  std::array<double, 9> virial{};    // [a, b] = Σ x_a dV/dx_b
};

class Evaluator {
 public:
  Evaluator(Program program, Team team) : program(std::move(program)), team_(std::move(team)) {}

  // Evaluates the positions of all atoms, in the input's units. Throws Failure, on all ranks alike.
  const Result &evaluate(const Array &positions, const Box &box);
  // New warnings since the last call; each is given once.
  std::vector<std::string> take_warnings() { return std::exchange(warnings_, {}); }
  // Order parameters of the last structure, one for each action; null for other kinds of action.
  const std::vector<std::unique_ptr<Evaluated>> &evaluated() const { return evaluated_; }

  const Program program;

 private:
  void find_bonds(const Array &positions, const Box &box);
  Scene scene_of(const Colvar &colvar) const;
  void forward(const Array &positions, const Box &box);
  void measure(const Geometry &geometry, const Array &positions, const Box &box, Array &slopes);
  void evaluate_function(const Function &function, Array &slopes);
  void backward();
  void add_over_ranks();

  Team team_;
  size_t n_atoms_ = 0;
  std::unique_ptr<BondFinder> finder_;
  std::shared_ptr<const Bonds> bonds_ = std::make_shared<Bonds>();
  std::vector<std::unique_ptr<Evaluated>> evaluated_;
  // derivatives of each action: of a function by its arguments; of a geometry's values by the vector
  // of the pair, 3 each, and then by the strain, 9 each
  std::vector<Array> slopes_;
  Array n_pairs_;                                        // number of pairs of each action
  std::set<size_t> warned_;
  std::vector<std::string> warnings_;
  Result result_;
};

// Refuses cutoffs beyond half the distance of images, where PLUMED silently counts only one image.
void refuse_large_cutoffs(const Program &program, const Box &box);

}    // namespace quorum::order
