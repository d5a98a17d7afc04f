// The keywords of the order parameters.

#include "order/program.h"

#include <algorithm>
#include <cmath>

namespace quorum::order {

// Reads a list of atoms: numbers from 1, labels of groups or order parameters, or @mdatoms for all.
static Selection atoms_of(const Keywords &keywords, const std::string &key, const std::string &text,
                          const Program &program)
{
  const auto words = split(text, ", \t");
  if (words.size() == 1 && program.atoms.count(words[0])) return program.atoms.at(words[0]);
  if (words.size() == 1 && (words[0] == "@mdatoms" || words[0] == "@allatoms")) return std::nullopt;
  std::vector<int> atoms;
  for (const auto &word : words) {
    const size_t room = MOST_ATOMS - atoms.size();
    const auto group = program.atoms.find(word);
    if (group != program.atoms.end()) {
      if (!group->second) throw keywords.needs_kernel(key + "=" + text, "all atoms beside others");
      if (group->second->size() > room)
        throw keywords.error(key, word, "at most " + std::to_string(MOST_ATOMS) +
                                            " atoms, or @mdatoms for all");
      atoms.insert(atoms.end(), group->second->begin(), group->second->end());
      continue;
    }
    const auto range = keywords.atoms_in(key, word, room);
    if (range.empty())
      throw keywords.error(key, quoted(word),
                           "atoms such as 1-108, @mdatoms, or the label of an action above");
    for (const int atom : range) {
      if (atom < 1) throw keywords.error(key, "0", "atoms counted from 1");
      atoms.push_back(atom - 1);
    }
  }
  if (atoms.empty()) throw keywords.error(key, quoted(text), "atoms such as 1-108");
  return atoms;
}

static Selection distinct(const Keywords &keywords, const std::string &key, const std::string &text,
                          const Program &program)
{
  const auto atoms = atoms_of(keywords, key, text, program);
  auto sorted = atoms.value_or(std::vector<int>());
  std::sort(sorted.begin(), sorted.end());
  if (std::adjacent_find(sorted.begin(), sorted.end()) != sorted.end())
    throw keywords.error(key, "an atom more than once", "every atom once");
  return atoms;
}

Selection build_group(Keywords &keywords, const Program &program)
{
  if (keywords.text("NDX_FILE")) throw keywords.needs_kernel("NDX_FILE");
  const auto text = keywords.needed("ATOMS", "atoms such as 1-108");
  const auto removed = keywords.text("REMOVE");
  const bool unique = keywords.flag("UNIQUE"), in_order = keywords.flag("SORT");
  auto atoms = (unique && !removed ? atoms_of : distinct)(keywords, "ATOMS", text, program);
  if (removed) {
    auto without = atoms_of(keywords, "REMOVE", *removed, program);
    if (!atoms || !without) throw keywords.needs_kernel("REMOVE", "with all atoms");
    std::sort(without->begin(), without->end());
    const auto gone = [&](int atom) {
      return std::binary_search(without->begin(), without->end(), atom);
    };
    atoms->erase(std::remove_if(atoms->begin(), atoms->end(), gone), atoms->end());
    if (atoms->empty()) throw keywords.error("REMOVE", quoted(*removed), "some atoms that are left");
  }
  if (atoms && (unique || in_order)) {
    std::sort(atoms->begin(), atoms->end());
    atoms->erase(std::unique(atoms->begin(), atoms->end()), atoms->end());
  }
  return atoms;
}

Geometry build_geometry(Keywords &keywords, Program &program)
{
  Geometry geometry;
  geometry.statement = keywords.statement;
  geometry.first_value = program.names.size();
  std::vector<std::string> ends = {""};
  if (keywords.statement.action == "CELL")
    ends = {".ax", ".ay", ".az", ".bx", ".by", ".bz", ".cx", ".cy", ".cz"};
  if (keywords.statement.action == "DISTANCE") {
    geometry.pair = atoms_of(keywords, "ATOMS", keywords.needed("ATOMS", "two atoms"), program)
                    .value_or(std::vector<int>());
    if (geometry.pair.size() != 2 || geometry.pair[0] == geometry.pair[1])
      throw keywords.error("ATOMS", std::to_string(geometry.pair.size()) + " atoms",
                           "two different ones");
    if (keywords.flag("COMPONENTS")) ends = {".x", ".y", ".z"};
    geometry.images = !keywords.flag("NOPBC");
  }
  geometry.n_values = ends.size();
  for (const auto &end : ends) program.names.push_back(keywords.statement.label + end);
  return geometry;
}

// Centres and neighbours of SPECIES, or SPECIESA and SPECIESB.
static void read_species(Keywords &keywords, Colvar &colvar, const Program &program)
{
  keywords.flag("LOWMEM");
  const auto both = keywords.text("SPECIES");
  const auto first = keywords.text("SPECIESA"), second = keywords.text("SPECIESB");
  if (both) {
    if (first || second)
      throw keywords.error("SPECIES", "SPECIESA or SPECIESB beside it", "one way or the other");
    colvar.centres = colvar.neighbours = distinct(keywords, "SPECIES", *both, program);
    return;
  }
  if (!first || !second)
    throw keywords.error("SPECIES", "nothing",
                         "SPECIES, or SPECIESA and SPECIESB: atoms such as 1-108");
  colvar.centres = distinct(keywords, "SPECIESA", *first, program);
  colvar.neighbours = distinct(keywords, "SPECIESB", *second, program);
}

// Finds the action that a LOCAL_… takes its values from.
static const Colvar &source(Keywords &keywords, Colvar &colvar, const Program &program,
                            const std::string &what)
{
  for (const char *key : {"SPECIESA", "SPECIESB"})
    if (keywords.text(key)) throw keywords.needs_kernel(key, "two sets of vectors");
  const auto names = keywords.names("SPECIES");
  if (names.size() > 1)
    throw keywords.needs_kernel("SPECIES=" + joined(names, ","), "several sets of vectors");
  const auto place = program.colvars.find(names[0]);
  if (place == program.colvars.end())
    throw keywords.error("SPECIES", quoted(names[0]), "the label of a " + what + " above");
  colvar.of = place->second;
  const auto &of = std::get<Colvar>(program.actions[size_t(colvar.of)]);
  colvar.centres = colvar.neighbours = of.centres;
  return of;
}

// Reads the switching function: SWITCH, or R_0, D_0, NN and MM.
static Switch contact(Keywords &keywords)
{
  const auto text = keywords.text("SWITCH");
  if (!text) return rational_switch(keywords);
  const auto function = switch_of(keywords, "SWITCH", *text);
  for (const char *key : {"R_0", "D_0", "NN", "MM"})
    if (keywords.text(key)) throw keywords.error(key, "it beside SWITCH", "one of them");
  return function;
}

// Reads the components: means and sums over the centres.
static void read_components(Keywords &keywords, Colvar &colvar, Program &program)
{
  const auto add = [&](Component::Kind kind, const Switch &step, const std::string &name) {
    colvar.components.push_back({kind, step});
    program.names.push_back(colvar.statement.label + "." + name);
  };
  for (const std::string key : {"LESS_THAN", "MORE_THAN"})
    for (const auto &[number, text] : keywords.numbered(key))
      add(key == "LESS_THAN" ? Component::LESS_THAN : Component::MORE_THAN,
          switch_of(keywords, key + number, text),
          (key == "LESS_THAN" ? "lessthan" : "morethan") + (number.empty() ? "" : "-" + number));
  if (keywords.flag("SUM")) add(Component::SUM, {}, "sum");
  if (keywords.flag("MEAN")) add(Component::MEAN, {}, "mean");
  if (colvar.kind != Colvar::STEINHARDT) return;
  if (keywords.flag("VMEAN")) add(Component::VMEAN, {}, "vmean");
  if (keywords.flag("VSUM")) add(Component::VSUM, {}, "vsum");
}

static const std::vector<std::string> CRYSTALS = {"SC", "BCC", "FCC", "HCP", "DIAMOND", "CUSTOM"};

static void read_similarity(Keywords &keywords, Colvar &colvar, const Program &program,
                            const Opener &open)
{
  const auto name = keywords.text("CRYSTAL_STRUCTURE").value_or("FCC");
  if (std::find(CRYSTALS.begin(), CRYSTALS.end(), name) == CRYSTALS.end())
    throw keywords.error("CRYSTAL_STRUCTURE", quoted(name), "one of " + joined(CRYSTALS, ", "));
  const double per_A = program.units.natural ? 1.0 : 0.1 / program.units.length_nm;
  const auto names_file = keywords.text("ATOM_NAMES_FILE");
  if (name == "CUSTOM") {
    const auto single = keywords.text("REFERENCE");
    std::vector<std::string> files;
    if (single) files.push_back(*single);
    else
      for (const auto &[number, file] : keywords.numbered("REFERENCE_"))
        if (!number.empty()) files.push_back(file);
    if (files.empty())
      throw keywords.error("REFERENCE", "nothing",
                           "REFERENCE or REFERENCE_1, REFERENCE_2, …: PDB files");
    colvar.environments = custom(files, names_file, per_A, open, colvar.kinds);
  } else {
    const auto lengths = keywords.numbers("LATTICE_CONSTANTS", name == "HCP" ? 2 : 1);
    const double least = *std::min_element(lengths.begin(), lengths.end());
    if (least <= 0)
      throw keywords.error("LATTICE_CONSTANTS", short_number(least), "positive lengths");
    colvar.environments = crystal(name, lengths);
  }
  const double sigma = keywords.number("SIGMA", 0.1);
  const double width = keywords.number("CUTOFF", 3.0);
  colvar.inner_cutoff = keywords.number("LCUTOFF", 1e-4);
  colvar.sharpness = keywords.number("LAMBDA", 100.0);
  const std::pair<const char *, double> positive[] = {
      {"SIGMA", sigma}, {"CUTOFF", width}, {"LAMBDA", colvar.sharpness}};
  for (const auto &[key, value] : positive)
    if (value <= 0) throw keywords.error(key, short_number(value), "a positive number");
  colvar.sigma = std::sqrt(six_digits(sigma * sigma));
  colvar.cutoff = six_digits(colvar.environments.reach + width * sigma);
  read_species(keywords, colvar, program);
}

const std::map<std::string, Colvar::Kind> COLVAR_KINDS = {
    {"COORDINATION", Colvar::COORDINATION},
    {"COORDINATIONNUMBER", Colvar::COORDINATION},
    {"FCCUBIC", Colvar::FCCUBIC},
    {"Q4", Colvar::STEINHARDT},
    {"Q6", Colvar::STEINHARDT},
    {"LOCAL_Q4", Colvar::LOCAL_STEINHARDT},
    {"LOCAL_Q6", Colvar::LOCAL_STEINHARDT},
    {"LOCAL_AVERAGE", Colvar::LOCAL_AVERAGE},
    {"ENVIRONMENTSIMILARITY", Colvar::SIMILARITY}};

// COORDINATION is the sum over the atoms of GROUPA. Without GROUPB it is halved: every pair once.
static void read_groups(Keywords &keywords, Colvar &colvar, const Program &program)
{
  keywords.flag("SERIAL");
  const auto first = keywords.needed("GROUPA", "atoms such as 1-108");
  const auto second = keywords.text("GROUPB");
  colvar.centres = colvar.neighbours = distinct(keywords, "GROUPA", first, program);
  if (second) colvar.neighbours = distinct(keywords, "GROUPB", *second, program);
  colvar.components.push_back({second ? Component::SUM : Component::HALF, {}});
}

// Rotation matrix of the Euler angles about z, x and z. PLUMED 2.10 has the keywords but ignores them.
static std::vector<double> read_rotation(Keywords &keywords)
{
  double c[3], s[3];
  bool turned = false;
  int k = 0;
  for (const char *key : {"PHI", "THETA", "PSI"}) {
    const double angle = keywords.number(key, 0.0);
    turned = turned || angle != 0;
    c[k] = std::cos(angle);
    s[k++] = std::sin(angle);
  }
  if (!turned) return {};
  return {c[2] * c[0] - c[1] * s[0] * s[2],  c[2] * s[0] + c[1] * c[0] * s[2],  s[2] * s[1],
          -s[2] * c[0] - c[1] * s[0] * c[2], -s[2] * s[0] + c[1] * c[0] * c[2], c[2] * s[1],
          s[1] * s[0],                       -s[1] * c[0],                      c[1]};
}

Colvar build_colvar(Keywords &keywords, Program &program, const Opener &open)
{
  Colvar colvar;
  const auto action = keywords.statement.action;
  colvar.kind = COLVAR_KINDS.at(action);
  colvar.statement = keywords.statement;
  colvar.first_value = program.names.size();
  if (colvar.kind == Colvar::SIMILARITY)
    read_similarity(keywords, colvar, program, open);
  else if (colvar.kind == Colvar::LOCAL_STEINHARDT) {
    const auto name = action.substr(6);
    const auto &of = source(keywords, colvar, program, name).statement;
    if (of.action != name)
      throw keywords.error("SPECIES", quoted(of.label), "the label of a " + name + " above");
    colvar.contact =
        switch_of(keywords, "SWITCH", keywords.needed("SWITCH", "a switching function"));
    keywords.flag("LOWMEM");
  } else {
    if (colvar.kind == Colvar::LOCAL_AVERAGE) {
      const auto &of = source(keywords, colvar, program, "Q4, Q6 or ENVIRONMENTSIMILARITY");
      if (of.kind != Colvar::STEINHARDT && of.kind != Colvar::SIMILARITY)
        throw keywords.needs_kernel("LOCAL_AVERAGE of " + of.statement.action,
                                    "its versions differ in what they average");
    } else if (action == "COORDINATION")
      read_groups(keywords, colvar, program);
    else
      read_species(keywords, colvar, program);
    colvar.contact = contact(keywords);
  }
  if (colvar.kind == Colvar::FCCUBIC) {
    colvar.alpha = keywords.number("ALPHA", 3.0);
    if (2717 + 16 * colvar.alpha == 0)
      throw keywords.error("ALPHA", short_number(colvar.alpha),
                           "another number: 2717 + 16 ALPHA is 0");
    colvar.rotation = read_rotation(keywords);
  }
  if (colvar.kind != Colvar::SIMILARITY) colvar.cutoff = colvar.contact.d_max;
  if (colvar.kind == Colvar::STEINHARDT) colvar.degree = action == "Q4" ? 4 : 6;
  if (action == "COORDINATION")
    program.names.push_back(colvar.statement.label);
  else
    read_components(keywords, colvar, program);
  return colvar;
}

}    // namespace quorum::order
