// The range of a potential's training data, in the words that quorum_md.models.data_range explains.

#pragma once

#include <locale>
#include <map>
#include <optional>
#include <sstream>
#include <string>

namespace quorum {

// Extremes among the training atoms of one element; a spread of 0 is not known.
struct ElementRange {
  double spread_eV, gas_spread_eV, least_density, most_density, distance_A;
};

struct DataRange {
  double cutoff_A = 0.0;
  std::map<int, ElementRange> elements;    // by atomic number
};

// Reads the text in a file's metadata; nothing if it has another format, or is damaged.
inline std::optional<DataRange> data_range_of(const std::string &text)
{
  std::istringstream words(text);
  words.imbue(std::locale::classic());
  const auto follow = [&](std::initializer_list<const char *> expected) {
    for (const char *name : expected)
      if (std::string word; !(words >> word) || word != name) return false;
    return true;
  };
  DataRange range;
  if (!follow({"format", "1", "cutoff_A"}) || !(words >> range.cutoff_A) || range.cutoff_A <= 0.0 ||
      !follow({"number", "spread_eV", "gas_spread_eV", "least_density", "most_density", "distance_A"}))
    return std::nullopt;
  while (!words.eof() && !(words >> std::ws).eof()) {
    int number = 0;
    if (!(words >> number) || number < 0) return std::nullopt;
    auto &x = range.elements[number];
    for (double *value : {&x.spread_eV, &x.gas_spread_eV, &x.least_density, &x.most_density,
                          &x.distance_A})
      if (!(words >> *value) || *value < 0.0) return std::nullopt;
  }
  return range;
}

}    // namespace quorum
