// PLUMED's own kernel, opened at run time by its C interface: no header and no library of PLUMED is
// needed to build this.

#pragma once

#include <dlfcn.h>

#include <cctype>
#include <cstdlib>
#include <stdexcept>
#include <string>

namespace quorum {

// Path of the kernel: the given one, else PLUMED_KERNEL, else its name for the system's loader.
inline std::string kernel_library(const std::string &given)
{
  const char *named = std::getenv("PLUMED_KERNEL");
  return !given.empty() ? given : named && *named ? named : "libplumedKernel.so";
}

// The library is never closed: loaded actions of PLUMED would not survive that.
inline void *open_kernel(const std::string &library)
{
  return dlopen(library.c_str(), RTLD_NOW | RTLD_LOCAL);
}

// An instance of PLUMED on one rank. All methods throw std::runtime_error.
class PlumedKernel {
 public:
  PlumedKernel(const std::string &library, std::string input) : input_(std::move(input))
  {
    const std::string cure = "; set PLUMED_KERNEL or keyword kernel to the path of libplumedKernel.so";
    void *handle = open_kernel(library);
    const char *why = handle ? "" : dlerror();
    if (!handle)
      throw std::runtime_error("kernel: " + library + " cannot be opened (" +
                               (why ? why : "unknown reason") + ")" + cure);
    void *create = dlsym(handle, "plumed_plumedmain_create");
    cmd_ = reinterpret_cast<decltype(cmd_)>(dlsym(handle, "plumed_plumedmain_cmd"));
    finalize_ = reinterpret_cast<decltype(finalize_)>(dlsym(handle, "plumed_plumedmain_finalize"));
    if (!create || !cmd_ || !finalize_)
      throw std::runtime_error("kernel: " + library + " is not a kernel of PLUMED" + cure);
    plumed_ = reinterpret_cast<void *(*) ()>(create)();
  }
  ~PlumedKernel() { finalize_(plumed_); }
  PlumedKernel(const PlumedKernel &) = delete;
  PlumedKernel &operator=(const PlumedKernel &) = delete;

  void command(const std::string &key, const void *value)
  {
    try {
      cmd_(plumed_, key.c_str(), value);
    } catch (const std::exception &failure) {
      std::string reason;    // in one line
      for (const char *c = failure.what(); *c; c++) {
        const bool blank = std::isspace(static_cast<unsigned char>(*c));
        if (!blank || (!reason.empty() && reason.back() != ' ')) reason += blank ? ' ' : *c;
      }
      if (reason.size() > 300) reason = reason.substr(reason.size() - 300);
      throw std::runtime_error(input_ + ": PLUMED refuses " + key + ": " + reason);
    }
  }

 private:
  std::string input_;
  void (*cmd_)(void *, const char *, const void *) = nullptr;
  void (*finalize_)(void *) = nullptr;
  void *plumed_ = nullptr;
};

}    // namespace quorum
