// The alarm of pair_style quorum.

#include "pair/lookout.h"

#include "atom.h"
#include "comm.h"
#include "common/styles.h"
#include "error.h"
#include "neigh_list.h"
#include "update.h"

using namespace LAMMPS_NS;

Lookout::Lookout(LAMMPS *lmp, const quorum::ModelInfo &info, bool stops)
    : Pointers(lmp), stops_(stops)
{
  const auto stored = quorum::data_range_of(info.data_range);
  range_.cutoff_A = info.built_in_cutoff_A;
  if (stored && std::abs(stored->cutoff_A - range_.cutoff_A) < 1e-6) range_ = *stored;
}

// Only the first evaluation in a step of dynamics is sure to be of a state that the run has: Monte
// Carlo fixes evaluate that before their trials. Minimisations, `run 0` and `rerun` are left out.
bool Lookout::is_due()
{
  const bool is_first = update->ntimestep != last_step_;
  last_step_ = update->ntimestep;
  if (update->setupflag) is_in_log_ = false;
  return is_first && update->whichflag == 1 && !update->setupflag &&
      update->ntimestep % quorum::alarm::EVERY == 0;
}

quorum::alarm::Surroundings Lookout::surroundings(const NeighList &list,
                                                  const std::vector<int> &numbers, int i) const
{
  quorum::alarm::Surroundings result{numbers[i]};
  const double cutoff2 = range_.cutoff_A * range_.cutoff_A, *here = atom->x[i];
  double nearest2 = HUGE_VAL;
  for (int n = 0; n < list.numneigh[i]; n++) {
    const int j = list.firstneigh[i][n] & NEIGHMASK;
    const double *there = atom->x[j];
    const double dx = there[0] - here[0], dy = there[1] - here[1], dz = there[2] - here[2];
    const double r2 = dx * dx + dy * dy + dz * dz;
    if (r2 >= cutoff2 || !numbers[j]) continue;
    result.n_neighbours++;
    result.density += quorum::alarm::closeness(r2 / cutoff2);
    if (r2 < nearest2) result.nearest_number = numbers[j];
    nearest2 = std::min(nearest2, r2);
  }
  result.nearest_A = std::sqrt(nearest2);
  return result;
}

void Lookout::look(const NeighList &list, const std::vector<int> &numbers,
                   const std::vector<double> &spread, double unit)
{
  quorum::alarm::Look own, all;
  std::vector<bool> is_outside(size_t(atom->nlocal));
  for (int k = 0; k < list.inum; k++) {
    const int i = list.ilist[k];
    if (!numbers[i]) continue;
    auto around = surroundings(list, numbers, i);
    around.spread_eV = spread[i] / unit;
    const auto excess = quorum::alarm::excess_of(around, atom->tag_enable ? atom->tag[i] : 0, range_);
    is_outside[i] = excess.grade > 0.0;
    own.add({1, is_outside[i], excess});
  }
  std::vector<quorum::alarm::Look> of_ranks(size_t(comm->nprocs));
  MPI_Allgather(&own, sizeof(own), MPI_BYTE, of_ranks.data(), sizeof(own), MPI_BYTE, world);
  for (const auto &part : of_ranks) all.add(part);

  const auto step = std::to_string(update->ntimestep);
  if (run_ != update->firststep) is_in_log_ = false;    // `run … pre no` has no set-up
  run_ = update->firststep;
  if (!history_.is_outside(all)) {
    if (n_inside_ == 0) inside_since_ = update->ntimestep;
    n_inside_ = std::min(n_inside_ + 1, quorum::alarm::LOOKS);
    if (is_in_log_ && n_inside_ == quorum::alarm::LOOKS) {
      write_log("the run is inside the data of the model since step " + std::to_string(inside_since_));
      is_in_log_ = false;
    }
    return;
  }
  n_inside_ = 0;
  const auto finding = "at step " + step + ": " + all.finding();
  if (!is_in_log_) write_log("the run is outside the data of the model " + finding);
  is_in_log_ = true;
  const auto said = "pair_style quorum: the run extrapolated beyond the training data " + finding +
      "; fit the model to such structures too, or run nearer to its data";
  if (stops_) error->all(FLERR, "{} ({})", said, write_frame(numbers, is_outside));
  if (!has_warned_ && comm->me == 0) error->warning(FLERR, said);
  has_warned_ = true;
}

// quorum_md.runs.departures reads these lines: their words are a file format, and must not change.
void Lookout::write_log(const std::string &text)
{
  if (comm->me != 0 || !logfile) return;
  std::fprintf(logfile, "  quorum: %s\n", text.c_str());
  std::fflush(logfile);
}

// Writes all atoms to a new file of extended XYZ, and returns words on it; all ranks call it.
std::string Lookout::write_frame(const std::vector<int> &numbers, const std::vector<bool> &is_outside)
{
  std::vector<double> own;
  for (int i = 0; i < atom->nlocal; i++) {
    own.insert(own.end(), {atom->tag_enable ? double(atom->tag[i]) : 0.0, double(numbers[i]),
                           double(is_outside[i])});
    for (int d = 0; d < 3; d++) own.push_back(atom->x[i][d] - domain->boxlo[d]);
  }
  std::vector<int> places;
  const auto rows = quorum::in_order_of_ids(world, own, 6, places);
  if (comm->me != 0) return quorum::first_problem(world, "");

  const auto stem = "outside-" + std::to_string(update->ntimestep);
  auto name = stem + ".extxyz";
  std::FILE *file = nullptr;
  for (int n = 2; !(file = std::fopen(name.c_str(), "wx")) && errno == EEXIST; n++)
    name = stem + "-" + std::to_string(n) + ".extxyz";
  bool is_written = file;
  if (file) {
    const auto box = quorum::box_of(*domain);
    std::fprintf(file, "%zu\nLattice=\"", rows.size() / 6);
    for (int k = 0; k < 9; k++) std::fprintf(file, "%.12g%s", box.vectors_A[k], k < 8 ? " " : "\"");
    std::fprintf(file, " Properties=species:S:1:pos:R:3:id:I:1:outside:L:1 step=%lld pbc=\"%c %c %c\"\n",
                 static_cast<long long>(update->ntimestep), "FT"[box.periodic[0]],
                 "FT"[box.periodic[1]], "FT"[box.periodic[2]]);
    for (const double *row = rows.data(); row != rows.data() + rows.size(); row += 6)
      std::fprintf(file, "%-2s %.8f %.8f %.8f %.0f %c\n", quorum::SYMBOLS[size_t(row[1])], row[3],
                   row[4], row[5], row[0], "FT"[row[2] != 0.0]);
    is_written = !std::ferror(file);
    is_written &= std::fclose(file) == 0;
  }
  const std::string reason = std::strerror(errno);
  if (file && !is_written) std::remove(name.c_str());
  return quorum::first_problem(
      world, is_written ? "the frame is in " + name : name + " cannot be written: " + reason);
}
