// The checksum that identifies a model file in results, and the note of its first use.

#pragma once

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cmath>
#include <cstdint>
#include <cstdlib>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <map>
#include <mutex>
#include <string>

namespace quorum {

// SHA-256 of a file (FIPS 180-4), 64 hexadecimal digits.
inline std::string sha256_of(const std::string &name)
{
  uint32_t constants[64], hash[8];    // first 32 bits of the fractions of roots of the first primes
  const auto bits = [](double root) { return uint32_t(std::ldexp(root - std::floor(root), 32)); };
  for (int n = 0, prime = 2; n < 64; prime++) {
    int k = 2;
    while (prime % k) k++;
    if (k < prime) continue;
    if (n < 8) hash[n] = bits(std::sqrt(prime));
    constants[n++] = bits(std::cbrt(prime));
  }
  const auto rotated = [](uint32_t x, int n) { return x >> n | x << (32 - n); };
  std::ifstream file(name, std::ios::binary);
  std::string data(1 << 20, '\0');
  for (uint64_t n_bytes = 0; !data.empty();) {
    file.read(data.data(), std::streamsize(data.size()));
    const auto size = size_t(file.gcount());
    n_bytes += size;
    const bool last = size < data.size();
    if (last) {    // padding: a bit, zeros, and the length in bits
      data.resize(size);
      data += '\x80';
      data.resize((data.size() + 8 + 63) / 64 * 64);
      for (int k = 0; k < 8; k++) data[data.size() - 1 - k] = char(8 * n_bytes >> 8 * k);
    }
    for (size_t at = 0; at < data.size(); at += 64) {
      uint32_t w[64], s[8];
      for (int t = 0; t < 16; t++) {
        w[t] = 0;
        for (int k = 0; k < 4; k++) w[t] = w[t] << 8 | uint8_t(data[at + 4 * t + k]);
      }
      for (int t = 16; t < 64; t++) {
        const auto a = w[t - 15], b = w[t - 2];
        w[t] = w[t - 16] + (rotated(a, 7) ^ rotated(a, 18) ^ a >> 3) + w[t - 7] +
            (rotated(b, 17) ^ rotated(b, 19) ^ b >> 10);
      }
      for (int k = 0; k < 8; k++) s[k] = hash[k];
#pragma GCC unroll 8
      for (int t = 0; t < 64; t++) {    // the indices of the eight words rotate, not the words
        const auto word = [&](int k) -> uint32_t & { return s[(k - t) & 7]; };
        const auto a = word(0), b = word(1), c = word(2), e = word(4);
        const auto sum = word(7) + (rotated(e, 6) ^ rotated(e, 11) ^ rotated(e, 25)) +
            ((e & word(5)) ^ (~e & word(6))) + constants[t] + w[t];
        word(3) += sum;
        word(7) = sum + (rotated(a, 2) ^ rotated(a, 13) ^ rotated(a, 22)) +
            ((a & b) ^ (a & c) ^ (b & c));
      }
      for (int k = 0; k < 8; k++) hash[k] += s[k];
    }
    if (last) data.clear();
  }
  std::string digits;
  for (const auto word : hash)
    for (int k = 28; k >= 0; k -= 4) digits += "0123456789abcdef"[word >> k & 15];
  return digits;
}

// The same, which reads a file only once while it stays as it is. Free energies open a box for
// every few hundred steps, and would spend a tenth of their time here.
inline std::string recall_sha256(const std::string &name)
{
  constexpr int SETTLED_S = 3;    // a younger file may change again within the same time stamp
  static std::mutex mutex;
  static std::map<std::array<int64_t, 5>, std::string> known;
  struct stat status;
  const int file = ::open(name.c_str(), O_RDONLY);    // this renews what NFS has cached
  const bool is_settled =
      file >= 0 && ::fstat(file, &status) == 0 && std::time(nullptr) - status.st_ctime > SETTLED_S;
  if (file >= 0) ::close(file);
  if (!is_settled) return sha256_of(name);
  const std::array<int64_t, 5> key{int64_t(status.st_dev), int64_t(status.st_ino), status.st_size,
                                   status.st_mtime, status.st_ctime};
  const std::lock_guard guard(mutex);
  if (!known.count(key)) known[key] = sha256_of(name);
  return known[key];
}

// Returns this user's cache, as quorum_md.base.native has it; empty if others may write to it.
inline std::string find_cache_folder()
{
  const char *given = std::getenv("XDG_CACHE_HOME"), *home = std::getenv("HOME");
  const bool own = given && given[0] == '/';
  if (!own && !home) return "";
  const auto folder = (own ? std::string(given) : std::string(home) + "/.cache") + "/quorum-md";
  std::error_code ignored;
  std::filesystem::create_directories(folder, ignored);
  struct stat status;
  if (stat(folder.c_str(), &status) || status.st_uid != geteuid() || status.st_mode & 022) return "";
  return folder;
}

// True if a file has the code of the built-in potential, by the list of names at its end.
inline bool has_built_in_code(const std::string &name)
{
  std::ifstream file(name, std::ios::binary | std::ios::ate);
  std::string end(size_t(std::clamp<std::streamoff>(file.tellg(), 0, 1 << 20)), '\0');
  file.seekg(-std::streamoff(end.size()), std::ios::end).read(end.data(), std::streamsize(end.size()));
  return end.find("quorum_md/models/density") != end.npos;
}

// True if this user opens a file for the first time; for only one of several jobs or partitions. The
// notes are shared with quorum_md.models.probe, and are ignored if others may write to their folder.
inline bool is_first_use(const std::string &sha256)
{
  const char *known = std::getenv("QUORUM_KNOWN_MODELS");    // of a parent without a cache
  if (known && std::string(known).find(sha256) != std::string::npos) return false;
  const auto folder = find_cache_folder();
  if (folder.empty()) return true;
  const auto note = folder + "/model-" + sha256.substr(0, 40) + ".json";
  const int file = ::open(note.c_str(), O_WRONLY | O_CREAT | O_EXCL, 0644);
  if (file < 0) return errno != EEXIST;
  ::close(file);
  return true;
}

}    // namespace quorum
