// The C interface of learned/sampler.h, for quorum_md.swaps.learned.

#include "common/team.h"
#include "learned/sampler.h"

#include <algorithm>
#include <cstdio>
#include <stdexcept>

namespace quorum::learned {

extern "C" {

Sampler *quorum_learned_open(int n_species, int n_kinds, double n_learning)
{
  return new Sampler(n_species, n_kinds, n_learning);
}

// Returns the usual trials of the learning, or 0 if a run of `n_trials` is too short for it.
int quorum_learned_plan(int n_sites, double n_trials)
{
  const double n_learning = count_usual_learning(n_sites);
  return n_trials >= LEAST_RUN * n_learning ? int(n_learning) : 0;
}

void quorum_learned_close(Sampler *sampler)
{
  delete sampler;
}

int quorum_learned_is_plain(const Sampler *sampler)
{
  return sampler->is_plain();
}

int quorum_learned_add_trials(Sampler *sampler, int64_t n_trials)
{
  return sampler->add_trials(n_trials);
}

// The arguments are those of an Engine. Its functions return 1 if they succeed, and so does this one.
int quorum_learned_run(Sampler *sampler, int n_atoms, const double *positions_A, const double *cell_A,
                       const uint8_t *periodic, const int *kinds, int n_sites, const int *sites,
                       double kT_eV, uint64_t seed, int is_model_cheap,
                       int (*run_plain)(int n_trials, int *kinds, double *work),
                       int (*evaluate)(int n, const int *sites, const int *atoms, double *eV, double *work),
                       int (*conclude)(int is_accepted, int n, const int *swaps))
{
  const auto require = [](int status) {
    if (status != 1) throw std::runtime_error("the caller has failed");
  };
  Engine engine;
  engine.positions_A.assign(positions_A, positions_A + 3 * size_t(n_atoms));
  std::copy_n(cell_A, 9, engine.box.vectors_A.begin());
  std::copy_n(periodic, 3, engine.box.periodic.begin());
  engine.kinds.assign(kinds, kinds + n_atoms);
  engine.sites.assign(sites, sites + n_sites);
  engine.kT_eV = kT_eV;
  engine.seed = seed;
  engine.surrogate_cost = is_model_cheap ? 1.0 : BESIDE_OTHERS;
  engine.run_plain = [&](int n_trials) {
    double work = 0.0;
    require(run_plain(n_trials, engine.kinds.data(), &work));
    return work;
  };
  engine.evaluate = [&](const std::vector<int> &places, const std::vector<int> &atoms, double &work) {
    double difference_eV = 0.0;
    require(evaluate(int(places.size()), places.data(), atoms.data(), &difference_eV, &work));
    return difference_eV;
  };
  engine.conclude = [&](bool is_accepted, const std::vector<int> &swaps) {
    require(conclude(is_accepted, int(swaps.size()), swaps.data()));
  };
  return problem_of([&] { sampler->run(engine); }).empty();
}

void quorum_learned_describe(const Sampler *sampler, char *text, int size)
{
  std::snprintf(text, size_t(size), "%s", sampler->describe().c_str());
}

// Returns the length of the state, and copies it unless `out` is null.
int quorum_learned_state(Sampler *sampler, double *out)
{
  const auto state = sampler->state();
  if (out) std::copy(state.begin(), state.end(), out);
  return int(state.size());
}

int quorum_learned_restore(Sampler *sampler, const double *state, int length)
{
  return sampler->restore({state, state + length});
}
}

}    // namespace quorum::learned
