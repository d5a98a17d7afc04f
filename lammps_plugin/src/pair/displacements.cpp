#include "pair/displacements.h"

#include "atom.h"
#include "comm.h"
#include "domain.h"
#include "update.h"

#include <algorithm>
#include <cstdio>
#include <map>
#include <utility>

namespace LAMMPS_NS {

namespace {
constexpr size_t FEWEST_FRAMES = 32;    // every other frame is dropped at twice as many
constexpr bigint FIRST_INTERVAL = 8;
constexpr tagint MOST_FOLLOWED = 8192;    // atoms
}    // namespace

void Displacements::follow()
{
  if (update->whichflag != 1) return;
  if (update->setupflag && !interval_) begin();
  if (atom->natoms != n_atoms_) interval_ = 0;
  if (interval_ && update->ntimestep == first_step_ + bigint(frames_.size()) * interval_)
    take_frame();
}

void Displacements::begin()
{
  frames_.clear();
  const bool is_bulk = domain->xperiodic && domain->yperiodic && domain->zperiodic;
  const bool is_long = update->laststep - update->ntimestep >= bigint(FEWEST_FRAMES) * FIRST_INTERVAL;
  if (!(is_bulk && is_long && atom->tag_enable && atom->natoms)) return;
  tagint last_id = atom->nlocal ? *std::max_element(atom->tag, atom->tag + atom->nlocal) : 0;
  MPI_Allreduce(MPI_IN_PLACE, &last_id, 1, MPI_LMP_TAGINT, MPI_MAX, world);
  spacing_ = (last_id - 1) / MOST_FOLLOWED + 1;
  types_.resize(size_t((last_id - 1) / spacing_ + 1));
  first_step_ = update->ntimestep;
  interval_ = FIRST_INTERVAL;
  n_atoms_ = atom->natoms;
}

// The place of an atom in a frame, or -1. The choice is irregular, so that it has all sublattices.
int Displacements::place_of(tagint id) const
{
  const tagint place = (id - 1) / spacing_;
  const auto chosen = tagint(((uint64_t(place) * 0x9E3779B97F4A7C15u) >> 32) % uint64_t(spacing_));
  return (id - 1) % spacing_ == chosen && size_t(place) < types_.size() ? int(place) : -1;
}

void Displacements::take_frame()
{
  Frame frame{std::vector<double>(3 * types_.size()), {domain->xprd, domain->yprd, domain->zprd}};
  std::fill(types_.begin(), types_.end(), 0);
  for (int i = 0; i < atom->nlocal; i++) {
    const int place = place_of(atom->tag[i]);
    if (place < 0) continue;
    double position[3];
    domain->unmap(atom->x[i], atom->image[i], position);
    for (int axis = 0; axis < 3; axis++)
      frame.fractions[3 * place + axis] = (position[axis] - domain->boxlo[axis]) / frame.edges[axis];
    types_[place] = atom->type[i];
  }
  const int n = int(types_.size());
  MPI_Allreduce(MPI_IN_PLACE, frame.fractions.data(), 3 * n, MPI_DOUBLE, MPI_SUM, world);
  MPI_Allreduce(MPI_IN_PLACE, types_.data(), n, MPI_INT, MPI_SUM, world);
  if (comm->me != 0) frame.fractions = std::vector<double>();
  frames_.push_back(std::move(frame));
  if (frames_.size() <= 2 * FEWEST_FRAMES) return;
  for (size_t k = 1; k <= FEWEST_FRAMES; k++) frames_[k] = std::move(frames_[2 * k]);
  frames_.resize(FEWEST_FRAMES + 1);
  interval_ *= 2;
}

// The displacements count from the last frame, which is in equilibrium if any is.
void Displacements::write_log()
{
  const bigint interval = std::exchange(interval_, 0);
  const auto frames = std::exchange(frames_, {});
  if (!interval || frames.size() < FEWEST_FRAMES || comm->me != 0 || !logfile) return;
  const Frame &last = frames.back();
  std::map<int, int> n_of_type;
  for (const int type : types_)
    if (type) n_of_type[type]++;
  const auto n_followed = double(types_.size() - std::count(types_.begin(), types_.end(), 0));

  std::map<int, std::string> lines;
  for (const Frame &frame : frames) {
    std::map<int, double> sums_A2;
    for (int axis = 0; axis < 3; axis++) {
      const auto shift_A = [&](size_t k) {
        return (frame.fractions[3 * k + axis] - last.fractions[3 * k + axis]) * last.edges[axis];
      };
      double drift_A = 0.0;
      for (size_t k = 0; k < types_.size(); k++) drift_A += types_[k] ? shift_A(k) / n_followed : 0.0;
      for (size_t k = 0; k < types_.size(); k++)
        sums_A2[types_[k]] += (shift_A(k) - drift_A) * (shift_A(k) - drift_A);
    }
    for (const auto &[type, n] : n_of_type) lines[type] += fmt::format(" {:.3g}", sums_A2[type] / n);
  }
  const double volume_A3 = last.edges[0] * last.edges[1] * last.edges[2] / double(n_atoms_);
  for (const auto &[type, values] : lines) {
    const auto line = fmt::format(
        "quorum: displacements 1: type {} at {:.4g} A^3/atom, from step {} every {}, in A^2:{}\n", type,
        volume_A3, first_step_, interval, values);
    std::fputs(line.c_str(), logfile);
  }
}

}    // namespace LAMMPS_NS
