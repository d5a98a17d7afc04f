// Helpers of all styles: the box, work on several ranks, output files.

#pragma once

#include "common/cells.h"
#include "common/team.h"
#include "domain.h"

#include <mpi.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <memory>
#include <numeric>
#include <stdexcept>

namespace quorum {

// In two dimensions LAMMPS has z periodic but knows no images along it.
inline Box box_of(const LAMMPS_NS::Domain &d)
{
  return {{d.xprd, 0, 0, d.xy, d.yprd, 0, d.xz, d.yz, d.zprd},
          {d.xperiodic == 1, d.yperiodic == 1, d.zperiodic == 1 && d.dimension == 3}};
}

// Waits for all ranks without spinning, which would take the core from the Python process.
inline void wait_asleep(MPI_Comm world)
{
  MPI_Request arrival;
  int complete = 0;
  MPI_Ibarrier(world, &arrival);
  while (MPI_Test(&arrival, &complete, MPI_STATUS_IGNORE) == MPI_SUCCESS && !complete) ::usleep(50);
}

// A team of all ranks; the caller sets `fail`.
inline Team team_of(MPI_Comm world)
{
  Team team;
  MPI_Comm_rank(world, &team.rank);
  MPI_Comm_size(world, &team.n_ranks);
  team.sum = [world](std::vector<double> &values) {
    MPI_Allreduce(MPI_IN_PLACE, values.data(), int(values.size()), MPI_DOUBLE, MPI_SUM, world);
  };
  return team;
}

// Gives all ranks the problem of the first rank that has one; empty if none has.
inline std::string first_problem(MPI_Comm world, std::string problem)
{
  const auto team = team_of(world);
  const int mine = problem.empty() ? team.n_ranks : team.rank;
  int first = 0;
  MPI_Allreduce(&mine, &first, 1, MPI_INT, MPI_MIN, world);
  if (first == team.n_ranks) return "";
  int length = int(problem.size());
  MPI_Bcast(&length, 1, MPI_INT, first, world);
  problem.resize(size_t(length));
  MPI_Bcast(problem.data(), length, MPI_CHAR, first, world);
  return problem;
}

// Gathers the rows `own` of all ranks, sorted by ID. A row has `width` numbers of one atom, its ID
// first. `mine` is set to the places of this rank's rows.
inline std::vector<double> in_order_of_ids(MPI_Comm world, const std::vector<double> &own, size_t width,
                                           std::vector<int> &mine)
{
  const auto team = team_of(world);
  const int length = int(own.size());
  std::vector<int> lengths(size_t(team.n_ranks), 0), starts(size_t(team.n_ranks) + 1, 0);
  MPI_Allgather(&length, 1, MPI_INT, lengths.data(), 1, MPI_INT, world);
  std::partial_sum(lengths.begin(), lengths.end(), starts.begin() + 1);
  std::vector<double> all(size_t(starts.back()));
  MPI_Allgatherv(own.data(), length, MPI_DOUBLE, all.data(), lengths.data(), starts.data(),
                 MPI_DOUBLE, world);
  std::vector<int> order(all.size() / width);
  std::iota(order.begin(), order.end(), 0);
  std::sort(order.begin(), order.end(),
            [&](int a, int b) { return all[size_t(a) * width] < all[size_t(b) * width]; });
  std::vector<double> sorted(all.size());
  mine.resize(own.size() / width);
  const size_t first = size_t(starts[size_t(team.rank)]) / width;
  for (size_t k = 0; k < order.size(); k++) {
    const auto from = size_t(order[k]);
    std::copy_n(&all[from * width], width, &sorted[k * width]);
    if (from >= first && from < first + mine.size()) mine[from - first] = int(k);
  }
  return sorted;
}

// A file of rows that a run adds to.
struct CloseFile {
  void operator()(std::FILE *file) const { std::fclose(file); }
};
using RowFile = std::unique_ptr<std::FILE, CloseFile>;

// Replaces a file by these lines, atomically, and leaves it open for more. `where` begins an error.
inline RowFile start_rows(const std::string &file, const std::vector<std::string> &lines,
                          const std::string &where)
{
  const auto temporary = file + ".new";
  RowFile out(std::fopen(temporary.c_str(), "w"));
  for (size_t k = 0; out && k < lines.size(); k++)
    std::fprintf(out.get(), "%s\n", lines[k].c_str());
  if (out && std::fflush(out.get()) == 0 && std::rename(temporary.c_str(), file.c_str()) == 0)
    return out;
  const std::string reason = std::strerror(errno);
  if (out) std::remove(temporary.c_str());
  throw std::runtime_error(where + ": " + file + " cannot be written (" + reason +
                           "); give a file in a folder that can");
}

// A hint for the error "no such file", if its name is not ASCII. LAMMPS changes such letters in
// commands, but not in the values of variables.
inline const char *hint_of_letters(const std::string &file)
{
  const auto is_beyond = [](char c) { return static_cast<unsigned char>(c) > 127; };
  return std::any_of(file.begin(), file.end(), is_beyond)
      ? " (LAMMPS takes letters beyond ASCII out of its commands: write ${file}, and give the name "
        "by `lmp -var file NAME`)"
      : "";
}

}    // namespace quorum
