// PLUMED's switching functions.

#include "order/program.h"

#include <algorithm>
#include <cmath>

namespace quorum::order {

static const std::vector<std::string> SWITCHES = {"CUBIC",    "RATIONAL", "SMAP",   "EXP",
                                               "GAUSSIAN", "TANH",     "COSINUS"};

static double whole_power(double x, int n)
{
  if (n < 0) return 1.0 / whole_power(x, -n);
  double result = 1.0;
  for (; n > 0; n >>= 1, x *= x)
    if (n & 1) result *= x;
  return result;
}

// (1 - yⁿ)/(1 - yᵐ), by its series at y = 1, where it is 0/0.
static std::pair<double, double> rational(double y, int n, int m)
{
  if (m == 2 * n) {
    const double value = 1 / (1 + whole_power(y, n));
    return {value, -n * whole_power(y, n - 1) * value * value};
  }
  const double x = y - 1;
  if (std::abs(x) < 1e-5) {
    const double first = 0.5 * n * double(n - m) / m;
    const double second =
        n * (double(m) * m - 3.0 * m * (n - 1) + n * (2.0 * n - 3)) / (6.0 * m);
    return {double(n) / m + x * (first + 0.5 * x * second), first + x * second};
  }
  const double lower = 1 / (1 - whole_power(y, m));
  const double value = (1 - whole_power(y, n)) * lower;
  return {value, (m * value * whole_power(y, m - 1) - n * whole_power(y, n - 1)) * lower};
}

static std::pair<double, double> plain(const Switch &s, double y)
{
  switch (s.kind) {
    case Switch::RATIONAL: return rational(y, s.n, s.m);
    case Switch::SMAP: {
      const double c = std::pow(2.0, double(s.n) / s.m) - 1, power = double(s.m) / s.n;
      const double grown = 1 + c * whole_power(y, s.n);
      const double value = std::pow(grown, -power);
      return {value, -s.m * c * whole_power(y, s.n - 1) * value / grown};
    }
    case Switch::EXP: return {std::exp(-y), -std::exp(-y)};
    case Switch::GAUSSIAN: return {std::exp(-0.5 * y * y), -y * std::exp(-0.5 * y * y)};
    case Switch::TANH: {
      const double t = std::tanh(y);
      return {1 - t, t * t - 1};
    }
    default: {
      if (y > 1) return {0.0, 0.0};
      const double pi = 4.0 * std::atan(1.0);
      return {0.5 * (std::cos(pi * y) + 1), -0.5 * pi * std::sin(pi * y)};
    }
  }
}

std::pair<double, double> Switch::at(double x) const
{
  double y = (x - d_0) / r_0;
  if (kind == CUBIC) {    // smooth at both ends: no cases
    y = std::clamp(y, 0.0, 1.0);
    return {(y - 1) * (y - 1) * (1 + 2 * y), (6 / r_0) * (y * (y - 1))};
  }
  if (x > d_max) return {0.0, 0.0};
  if (y <= 0) return {scale + shift, 0.0};
  const auto [value, slope] = plain(*this, y);
  return {value * scale + shift, slope * (scale / r_0)};
}

void Switch::stretch()
{
  if (!std::isfinite(d_max)) return;
  const double start = at(0.0).first, end = at(d_max).first;
  scale = 1 / (start - end);
  shift = -end * scale;
}

Switch switch_of(const Keywords &keywords, const std::string &key, const std::string &text)
{
  auto words = words_of(text);
  if (words.empty())
    throw keywords.error(key, "nothing",
                         "a kind of switching function: " + joined(SWITCHES, ", "));
  const auto name = words.front();
  words.erase(words.begin());
  if (name == "Q" || name == "CUSTOM" || name == "MATHEVAL")
    throw keywords.needs_kernel(key + "={" + name + " …}");
  const auto place = std::find(SWITCHES.begin(), SWITCHES.end(), name);
  if (place == SWITCHES.end())
    throw keywords.error(key, quoted(name), "one of " + joined(SWITCHES, ", ") + ", in capitals");
  const auto &outer = keywords.statement;
  Keywords inner(Statement{outer.file, outer.line, "", outer.action + " " + key, words});
  Switch function;
  function.kind = Switch::Kind(place - SWITCHES.begin());
  function.d_0 = inner.number("D_0", 0.0);
  function.d_max = inner.number("D_MAX", function.d_max);
  inner.flag("STRETCH");
  const bool stretched = !inner.flag("NOSTRETCH");
  if (function.kind == Switch::CUBIC) {
    if (!(function.d_max > function.d_0))
      throw inner.error("D_MAX", short_number(function.d_max),
                        "a number above D_0 = " + short_number(function.d_0));
    function.r_0 = function.d_max - function.d_0;
  } else
    function.r_0 = inner.number("R_0");
  if (function.r_0 <= 0) throw inner.error("R_0", short_number(function.r_0), "a positive number");
  if (function.kind == Switch::RATIONAL) {
    function.n = inner.whole("NN", 6.0);
    function.m = inner.whole("MM", 0.0);
    if (function.m == 0) function.m = 2 * function.n;
    if (function.n < 1 || function.m < 1 || function.n == function.m)
      throw inner.error("MM", std::to_string(function.m) + " beside NN = " + std::to_string(function.n),
                        "two different positive numbers");
  }
  if (function.kind == Switch::SMAP) {
    function.n = inner.whole("A");
    function.m = inner.whole("B");
    if (function.n < 1 || function.m < 1)
      throw inner.error("A", std::to_string(function.n) + " beside B = " + std::to_string(function.m),
                        "positive numbers");
  }
  inner.finish();
  if (std::isfinite(function.d_max) && function.d_max <= std::max(function.d_0, 0.0))
    throw inner.error("D_MAX", short_number(function.d_max),
                      "a number above D_0 = " + short_number(function.d_0) + " and 0");
  if (stretched) function.stretch();
  return function;
}

Switch rational_switch(Keywords &keywords)
{
  Switch function;
  function.kind = Switch::RATIONAL;
  function.r_0 = keywords.number("R_0");
  function.d_0 = keywords.number("D_0", 0.0);
  function.n = keywords.whole("NN", 6.0);
  function.m = keywords.whole("MM", 0.0);
  if (function.m == 0) function.m = 2 * function.n;
  if (function.r_0 <= 0)
    throw keywords.error("R_0", short_number(function.r_0), "a positive number, or SWITCH");
  if (function.n < 1 || function.m <= function.n)
    throw keywords.error("MM", std::to_string(function.m),
                         "a number above NN = " + std::to_string(function.n) + ", which is at least 1");
  function.d_max = function.d_0 + function.r_0 * std::pow(1e-5, 1.0 / (function.n - function.m));
  function.stretch();
  return function;
}

}    // namespace quorum::order
