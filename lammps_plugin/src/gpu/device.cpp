#include "gpu/device.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <glob.h>
#include <sys/file.h>
#include <unistd.h>

#include <cstdio>
#include <fstream>
#include <sstream>

// Puts the text of a source of the kernels into this library.
#define QUORUM_EMBED(symbol, file) \
  asm(".pushsection .rodata\n" #symbol ": .incbin \"gpu/" file "\"\n.byte 0\n.popsection"); \
  extern "C" [[gnu::visibility("hidden")]] const char symbol[];
QUORUM_EMBED(quorum_state_h, "state.h")
QUORUM_EMBED(quorum_kernels_cuh, "kernels.cuh")
QUORUM_EMBED(quorum_neighbors_cuh, "neighbors.cuh")
QUORUM_EMBED(quorum_edges_cuh, "edges.cuh")
QUORUM_EMBED(quorum_network_cuh, "network.cuh")
QUORUM_EMBED(quorum_remainders_cuh, "remainders.cuh")

namespace quorum::gpu {

namespace {

constexpr int N_SOURCES = 6;
const char *const SOURCE_NAMES[N_SOURCES] = {"state.h",   "kernels.cuh", "neighbors.cuh",
                                             "edges.cuh", "network.cuh", "remainders.cuh"};
const char *const SOURCES[N_SOURCES] = {quorum_state_h,   quorum_kernels_cuh, quorum_neighbors_cuh,
                                        quorum_edges_cuh, quorum_network_cuh, quorum_remainders_cuh};
// constants of cuda.h
constexpr int CAPABILITY_MAJOR = 75, CAPABILITY_MINOR = 76, MOST_SHARED_OF_BLOCK = 97;
constexpr int MOST_DYNAMIC_SHARED = 8, NON_BLOCKING_STREAM = 1;

// Calls a C function that returns a status. The arguments must have the types that it declares.
template <class... Arguments> int call(void *library, const char *name, Arguments... arguments)
{
  void *function = dlsym(library, name);
  if (!function) throw std::runtime_error(std::string("CUDA has no function ") + name);
  return reinterpret_cast<int (*)(Arguments...)>(function)(arguments...);
}

void *driver()
{
  static void *const library = [] {
    void *opened = dlopen("libcuda.so.1", RTLD_NOW);
    need(opened, "this machine has no driver of NVIDIA");
    return opened;
  }();
  return library;
}

template <class... Arguments> void cuda(const char *name, Arguments... arguments)
{
  if (const int status = call(driver(), name, arguments...)) {
    const char *text = "unknown error";
    call(driver(), "cuGetErrorString", status, &text);
    throw std::runtime_error(std::string(name) + ": " + text);
  }
}

// Opens the NVRTC that came with torch, or else one that the loader finds. The loader prefers a
// library of that name which is open already.
void *open_nvrtc(const std::string &packages)
{
  for (const char *name : {"libnvrtc-builtins.so.*", "libnvrtc.so.*"}) {
    glob_t found{};
    if (::glob((packages + "/nvidia/*/lib/" + name).c_str(), 0, nullptr, &found) == 0)
      dlopen(found.gl_pathv[0], RTLD_NOW);
    ::globfree(&found);
  }
  void *library = nullptr;
  for (const char *name : {"libnvrtc.so.13", "libnvrtc.so.12"})
    if (!library) library = dlopen(name, RTLD_NOW);
  need(library, "NVRTC is not installed; it comes with the torch for GPUs");
  return library;
}

// Returns machine code. PTX is not enough, as an older driver could not read it.
std::string compile(const std::string &sizes, int architecture, const std::string &packages)
{
  void *nvrtc = open_nvrtc(packages);
  const auto source = "#define SIZES " + sizes + "\n#include \"kernels.cuh\"\n";
  const auto target = "-arch=sm_" + std::to_string(architecture);
  const char *options[] = {"-std=c++17", "-default-device", target.c_str()};
  void *program = nullptr;
  need(!call(nvrtc, "nvrtcCreateProgram", &program, source.c_str(), "quorum", N_SOURCES, SOURCES,
             SOURCE_NAMES), "NVRTC does not take the kernels");
  const bool has_failed = call(nvrtc, "nvrtcCompileProgram", program, 3, options);
  size_t size = 0;
  call(nvrtc, has_failed ? "nvrtcGetProgramLogSize" : "nvrtcGetCUBINSize", program, &size);
  std::string result(size, '\0');
  call(nvrtc, has_failed ? "nvrtcGetProgramLog" : "nvrtcGetCUBIN", program, result.data());
  call(nvrtc, "nvrtcDestroyProgram", &program);
  need(!has_failed, "NVRTC: " + result.substr(0, result.find('\n')));
  return result;
}

// FNV-1a, as a number of fixed length.
std::string checksum_of(const std::string &text)
{
  unsigned long long sum = 0xcbf29ce484222325;
  for (const unsigned char byte : text) sum = (sum ^ byte) * 0x100000001b3;
  char digits[17];
  std::snprintf(digits, sizeof digits, "%016llx", sum);
  return digits;
}

// Returns the code from a file of the cache, which begins with its checksum. Of several processes
// that miss it, one compiles while the others wait.
std::string compile_once(const std::string &sizes, int architecture, const Placement &placement)
{
  if (placement.cache.empty()) return compile(sizes, architecture, placement.packages);
  std::string made_of = sizes;
  for (const char *source : SOURCES) made_of += source;
  const auto path =
      placement.cache + "/cuda-" + checksum_of(made_of) + ".sm_" + std::to_string(architecture);
  struct Lock {
    int file;
    ~Lock() { ::close(file); }
  } lock{::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600)};
  ::flock(lock.file, LOCK_EX);
  std::ostringstream content;
  content << std::ifstream(path, std::ios::binary).rdbuf();
  const auto kept = content.str();
  if (kept.size() > 16 && kept.substr(0, 16) == checksum_of(kept.substr(16))) return kept.substr(16);
  const auto code = compile(sizes, architecture, placement.packages);
  std::ofstream(path, std::ios::binary) << checksum_of(code) << code;
  return code;
}

}    // namespace

Device::Device(const Placement &placement) : placement_(placement)
{
  int n_gpus = 0, device = 0, major = 0, minor = 0;
  char model[100] = {};
  cuda("cuInit", 0u);
  cuda("cuDeviceGetCount", &n_gpus);
  const int number = placement.wraps && n_gpus ? placement.number % n_gpus : placement.number;
  cuda("cuDeviceGet", &device, number);
  cuda("cuDeviceGetName", model, int(sizeof model), device);
  name_ = "cuda:" + std::to_string(number) + ", " + model;
  cuda("cuDeviceGetAttribute", &major, CAPABILITY_MAJOR, device);
  cuda("cuDeviceGetAttribute", &minor, CAPABILITY_MINOR, device);
  cuda("cuDeviceGetAttribute", &most_shared_bytes_, MOST_SHARED_OF_BLOCK, device);
  architecture_ = 10 * major + minor;
  need(major >= 8, std::string(model) + " lacks compute capability 8.0");
  cuda("cuDevicePrimaryCtxRetain", &context_, device);    // which torch uses too
  cuda("cuCtxSetCurrent", context_);
  cuda("cuStreamCreate", &stream_, NON_BLOCKING_STREAM);
}

Device::~Device()
{
  call(driver(), "cuCtxSetCurrent", context_);
  for (const auto &[sizes, module] : modules_)
    if (module.handle) call(driver(), "cuModuleUnload", module.handle);
  call(driver(), "cuStreamDestroy_v2", stream_);
}

void Device::load(const Sizes &z)
{
  std::string sizes = std::to_string(z.species);
  for (const int n : {z.radial, z.mixed, z.partners, z.hidden_1, z.hidden_2, z.members})
    sizes += "," + std::to_string(n);
  module_ = &modules_[sizes];
  if (module_->handle) return;
  const auto code = compile_once(sizes, architecture_, placement_);
  cuda("cuCtxSetCurrent", context_);
  cuda("cuModuleLoadData", &module_->handle, code.data());
}

std::shared_ptr<void> Device::allocate(size_t n_bytes, bool on_host)
{
  void *memory = nullptr;
  cuda("cuCtxSetCurrent", context_);
  cuda(on_host ? "cuMemAllocHost_v2" : "cuMemAlloc_v2", &memory, n_bytes);
  return {memory, [on_host, context = context_](void *start) {
            call(driver(), "cuCtxSetCurrent", context);
            call(driver(), on_host ? "cuMemFreeHost" : "cuMemFree_v2", start);
          }};
}

void Device::copy(void *to, const void *from, size_t n_bytes)
{
  cuda("cuCtxSetCurrent", context_);
  cuda("cuMemcpyAsync", to, from, n_bytes, stream_);
  cuda("cuStreamSynchronize", stream_);
}

void *Device::find_kernel(const char *name)
{
  auto &kernel = module_->kernels[name];
  if (kernel) return kernel;
  cuda("cuModuleGetFunction", &kernel, module_->handle, name);
  cuda("cuFuncSetAttribute", kernel, MOST_DYNAMIC_SHARED, most_shared_bytes_);
  return kernel;
}

void Device::run(const std::vector<Launch> &launches, State state)
{
  void *arguments[] = {&state};
  cuda("cuCtxSetCurrent", context_);
  for (const auto &[name, n_blocks, n_threads, shared_bytes] : launches)
    cuda("cuLaunchKernel", find_kernel(name), unsigned(n_blocks), 1u, 1u, unsigned(n_threads), 1u, 1u,
         unsigned(shared_bytes), stream_, +arguments, static_cast<void **>(nullptr));
  cuda("cuStreamSynchronize", stream_);
}

}    // namespace quorum::gpu
