// Files of PRINT of the native backend, in PLUMED's format: `#! FIELDS` names the columns, of which the
// first is the time.

#pragma once

#include "common/styles.h"
#include "order/program.h"

#include <cmath>
#include <cstdint>
#include <fstream>

namespace quorum::order {

class PrintFile {
 public:
  // `file`: FILE of the input, or the fix's outfile.
  PrintFile(const Print &print, const std::vector<std::string> &names, std::string file) :
      print_(print), file_(std::move(file)), header_("#! FIELDS time")
  {
    for (const size_t k : print_.arguments) header_ += " " + names[k];
  }

  // Opens the file before a run. It begins anew at step 0 and with RESTART=NO, and keeps all rows with
  // RESTART=YES. Otherwise it keeps the rows up to this time. Throws std::runtime_error.
  void open(int64_t step, double time)
  {
    const double tolerance = 1e-6 + 1e-12 * std::abs(time);    // times are written with six digits
    const auto time_of = [](const std::string &row) { return std::strtod(row.c_str(), nullptr); };
    const bool automatic = print_.restart == "AUTO";
    std::vector<std::string> rows;
    bool same_columns = false;    // the last header names the same columns
    if (print_.restart != "NO" && !(automatic && step == 0)) {
      std::ifstream in(file_);
      for (std::string row; std::getline(in, row);) {
        const bool comment = row.rfind('#', 0) == 0;
        if (row.rfind("#! FIELDS", 0) == 0) same_columns = row == header_;
        if (comment || !automatic || time_of(row) < time + tolerance) rows.push_back(row);
      }
    }
    // the run that is continued has written the row of this step
    if (automatic && !rows.empty() && rows.back()[0] != '#' && time_of(rows.back()) > time - tolerance)
      last_step_ = step;
    if (!same_columns) rows.push_back(header_);
    out_ = start_rows(file_, rows, print_.statement.where() + ": [PRINT] FILE");
  }

  // Writes a row if one is due, at most once per step.
  void write(int64_t step, double time, const std::vector<double> &values)
  {
    if (!out_ || step % print_.stride != 0 || step == last_step_) return;
    if (time < print_.from || time >= print_.until) return;
    last_step_ = step;
    std::fprintf(out_.get(), " %f", time);
    const auto format = " " + print_.format;
    for (const size_t k : print_.arguments) std::fprintf(out_.get(), format.c_str(), values[k]);
    std::fprintf(out_.get(), "\n");
    std::fflush(out_.get());
  }

 private:
  Print print_;
  std::string file_, header_;
  RowFile out_;
  int64_t last_step_ = -1;
};

}    // namespace quorum::order
