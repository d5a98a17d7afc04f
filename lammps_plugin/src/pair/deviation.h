// The file of `deviation N file`: how much the members disagree about forces and virial. It has the
// format of DeePMD's model_devi.out (Zeng et al., J. Chem. Phys. 159, 054801 (2023),
// doi:10.1063/5.0155600), so that tools for that file can read it.
//
// Forces: maximum, minimum and mean over the atoms of sqrt(Σ_k |F_k - mean|² / (K - 1)). Virial:
// maximum, minimum and rms over its nine components of the standard deviation, divided by the number of
// atoms. DeePMD divides by K, not K - 1: the header says so.

#pragma once

#include "common/styles.h"
#include "pair/tally.h"

#include <mpi.h>

#include <cstdlib>
#include <fstream>
#include <limits>

namespace quorum {

class Deviation {
 public:
  Deviation(int every, std::string file) : every_(every), file_(std::move(file)) {}

  // Opens the file before a run, on the rank that writes. At step 0 it begins anew; later it keeps the
  // rows of earlier steps. Throws std::runtime_error if it cannot be written.
  void open(int64_t step, int n_members, const std::string &units)
  {
    if (out_) return;
    std::string names = "#       step";
    for (const std::string name : COLUMNS) names += std::string(19 - name.size(), ' ') + name;
    std::vector<std::string> lines = {"# standard deviation over " + std::to_string(n_members) +
                                      " members (K - 1 in the denominator); " + units, names};
    std::ifstream in(file_);
    std::string line;
    bool ours = false, empty = true;
    while (std::getline(in, line)) {
      empty = false;
      if (line.rfind('#', 0) == 0)
        ours = ours || line.find(COLUMNS[0]) != std::string::npos;
      else if (ours && step > 0 && std::strtoll(line.c_str(), nullptr, 10) < step)
        lines.push_back(line);
    }
    if (!ours && !empty)
      throw std::runtime_error("deviation: " + file_ + " exists and is not a file of deviations; give "
                               "another name or remove it");
    out_ = start_rows(file_, lines, "deviation");
  }

  // True if a row is due and has not been written in this step.
  bool is_due(int64_t step) const { return step % every_ == 0 && step != last_step_; }

  void begin(size_t n_numbers)
  {
    n_members_ = 0;
    mean_.assign(n_numbers, 0.0);
    squares_.assign(n_numbers, 0.0);
    virials_.clear();
  }

  // forces: 3 per local atom; virial: this rank's part.
  void add_member(const double *forces, const Tensor &virial)
  {
    n_members_++;
    for (size_t k = 0; k < mean_.size(); k++) {
      const double before = forces[k] - mean_[k];
      mean_[k] += before / n_members_;
      squares_[k] += before * (forces[k] - mean_[k]);
    }
    for (int a = 0; a < 3; a++)
      for (int b = 0; b < 3; b++)
        virials_.push_back(0.5 * (virial[3 * a + b] + virial[3 * b + a]));
  }

  // Writes a row; all ranks call it. `counts` marks the local atoms of this pair style.
  void write(int64_t step, const std::vector<bool> &counts, MPI_Comm world)
  {
    last_step_ = step;
    const double infinity = std::numeric_limits<double>::infinity();
    double sums[2] = {0.0, 0.0};    // sum of deviations, number of atoms
    double extremes[2] = {-infinity, -infinity};    // largest, and minus the smallest
    for (size_t i = 0; i < counts.size(); i++) {
      if (!counts[i]) continue;
      const double *s = &squares_[3 * i];
      const double deviation = std::sqrt((s[0] + s[1] + s[2]) / (n_members_ - 1));
      sums[0] += deviation;
      sums[1] += 1.0;
      extremes[0] = std::max(extremes[0], deviation);
      extremes[1] = std::max(extremes[1], -deviation);
    }
    MPI_Allreduce(MPI_IN_PLACE, sums, 2, MPI_DOUBLE, MPI_SUM, world);
    MPI_Allreduce(MPI_IN_PLACE, extremes, 2, MPI_DOUBLE, MPI_MAX, world);
    MPI_Allreduce(MPI_IN_PLACE, virials_.data(), int(virials_.size()), MPI_DOUBLE, MPI_SUM, world);
    if (!out_ || sums[1] == 0.0) return;

    std::array<double, 9> spread{};
    double mean_square = 0.0;
    for (int c = 0; c < 9; c++) {
      double mean = 0.0, squares = 0.0;
      for (int m = 0; m < n_members_; m++) mean += virials_[9 * m + c] / n_members_;
      for (int m = 0; m < n_members_; m++)
        squares += (virials_[9 * m + c] - mean) * (virials_[9 * m + c] - mean);
      spread[c] = std::sqrt(squares / (n_members_ - 1)) / sums[1];
      mean_square += spread[c] * spread[c] / 9.0;
    }
    const auto [smallest, largest] = std::minmax_element(spread.begin(), spread.end());
    std::fprintf(out_.get(), "%12lld", static_cast<long long>(step));
    for (const double value : {*largest, *smallest, std::sqrt(mean_square), extremes[0],
                               -extremes[1], sums[0] / sums[1]})
      std::fprintf(out_.get(), " %18.10e", value);
    std::fprintf(out_.get(), "\n");
    std::fflush(out_.get());
  }

 private:
  static constexpr const char *COLUMNS[] = {"max_devi_v", "min_devi_v", "avg_devi_v",
                                            "max_devi_f", "min_devi_f", "avg_devi_f"};
  int64_t every_;
  std::string file_;
  RowFile out_;
  int64_t last_step_ = -1;
  int n_members_ = 0;
  std::vector<double> mean_, squares_;    // running mean and Σ (F - mean)² of every component
  std::vector<double> virials_;           // 9 per member
};

}    // namespace quorum
