// NVIDIA's driver and NVRTC, as far as lammps_plugin/src/gpu calls them, on the CPU.
//
// "NVRTC" compiles the kernels as plain C++ with emulation.h. Memory starts as NaN and ends at a guard
// page. It cannot show speed, a race between blocks that both orders survive, or a fault of the one
// instruction of PTX. Environment variables:
//   CUDA_VISIBLE_DEVICES  has an entry for each GPU
//   EMULATED_ORDER        "backward" reverses the order of blocks and threads
//   EMULATED_SKIP         the name of a kernel that does nothing
//   EMULATED_LOG          a file that gets the number of blocks of each launch of `network`

#include <dlfcn.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <mutex>
#include <sstream>
#include <string>

namespace {

constexpr int MOST_SHARED_BYTES = 99 * 1024;    // the least of all GPUs that have the kernels
constexpr int INVALID_VALUE = 1, NO_DEVICE = 100, INVALID_DEVICE = 101, LAUNCH_FAILED = 719;

std::string variable(const char *name) { return std::getenv(name) ? std::getenv(name) : ""; }

int count_gpus()
{
  const auto visible = variable("CUDA_VISIBLE_DEVICES");
  return visible.empty() ? 0 : 1 + int(std::count(visible.begin(), visible.end(), ','));
}

std::string read(const std::string &path)
{
  std::ostringstream content;
  content << std::ifstream(path).rdbuf();
  return content.str();
}

struct Program {
  std::string folder, code, log;
};
struct Kernel {
  void *module, *function;
  std::string name;
};

std::recursive_mutex mutex;    // the fibres of emulation.h exist only once
std::map<void *, std::pair<char *, size_t>> mappings;

}    // namespace

extern "C" {

int nvrtcCreateProgram(Program **program, const char *source, const char *, int n_headers,
                       const char *const *headers, const char *const *names)
{
  std::string folder = std::filesystem::temp_directory_path() / "emulated-XXXXXX";
  *program = new Program{mkdtemp(folder.data())};
  std::ofstream(folder + "/main.cpp") << source;
  for (int k = 0; k < n_headers; k++) std::ofstream(folder + "/" + names[k]) << headers[k];
  return 0;
}
int nvrtcCompileProgram(Program *program, int, const char *const *)
{
  const auto command = "cd '" + program->folder + "' && c++ -std=c++17 -O1 -fno-strict-aliasing "
      "-U_FORTIFY_SOURCE -shared -fPIC -fsanitize=alignment -fsanitize-undefined-trap-on-error "
      "-I'" EMULATION_FOLDER "' main.cpp -o code 2> log";
  const int status = std::system(command.c_str());
  const auto code = read(program->folder + "/code");
  program->code = std::to_string(code.size()) + " " + code;
  program->log = read(program->folder + "/log");
  return status;
}
int nvrtcGetCUBINSize(Program *program, size_t *size) { return *size = program->code.size(), 0; }
int nvrtcGetCUBIN(Program *program, char *to) { return program->code.copy(to, -1), 0; }
int nvrtcGetProgramLogSize(Program *program, size_t *size) { return *size = program->log.size(), 0; }
int nvrtcGetProgramLog(Program *program, char *to) { return program->log.copy(to, -1), 0; }
int nvrtcDestroyProgram(Program **program) { return !std::filesystem::remove_all((*program)->folder); }

int cuGetErrorString(int status, const char **text)
{
  *text = status == NO_DEVICE ? "no CUDA-capable device is detected"
      : status == INVALID_DEVICE ? "invalid device ordinal" : "invalid argument or launch";
  return 0;
}
int cuInit(unsigned) { return count_gpus() ? 0 : NO_DEVICE; }
int cuDeviceGetCount(int *n) { return *n = count_gpus(), 0; }
int cuDeviceGet(int *device, int number) { return (*device = number) < count_gpus() ? 0 : INVALID_DEVICE; }
int cuDeviceGetName(char *name, int length, int) { return !std::strncpy(name, "emulated", length); }
// Compute capability 9.9, so that its compiled kernels are no real GPU's.
int cuDeviceGetAttribute(int *value, int which, int) { return *value = which == 97 ? MOST_SHARED_BYTES : 9, 0; }
int cuDevicePrimaryCtxRetain(void **, int) { return 0; }
int cuDevicePrimaryCtxGetState(int, unsigned *, int *is_active) { return *is_active = 1, 0; }
int cuCtxSetCurrent(void *) { return 0; }
int cuStreamCreate(void **, int) { return 0; }
int cuStreamSynchronize(void *) { return 0; }
int cuStreamDestroy_v2(void *) { return 0; }
int cuFuncSetAttribute(void *, int, int) { return 0; }
int cuModuleUnload(void *) { return 0; }
int cuMemcpyAsync(void *to, const void *from, size_t n, void *) { return !std::memcpy(to, from, n); }

int cuModuleLoadData(void **module, const char *image)
{
  char *code = nullptr;
  const long size = std::strtol(image, &code, 10);
  const int file = memfd_create("kernels", MFD_CLOEXEC);
  if (write(file, code + 1, size) != size) return INVALID_VALUE;
  *module = dlopen(("/proc/self/fd/" + std::to_string(file)).c_str(), RTLD_NOW);
  return !*module;
}
int cuModuleGetFunction(Kernel **kernel, void *module, const char *name)
{
  *kernel = new Kernel{module, dlsym(module, name), name};
  return !(*kernel)->function;
}

int cuMemAlloc_v2(void **memory, size_t n_bytes)
{
  const std::lock_guard guard(mutex);
  const size_t page = 1 << 20, used = (n_bytes + 15) / 16 * 16, size = (used / page + 1) * page;
  auto *start = (char *) mmap(nullptr, size + 2 * page, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (start == MAP_FAILED || mprotect(start + page, size, PROT_READ | PROT_WRITE)) return INVALID_VALUE;
  *memory = std::memset(start + page + size - used, 0xff, used);
  mappings[*memory] = {start, size + 2 * page};
  return 0;
}
int cuMemFree_v2(void *memory)
{
  const std::lock_guard guard(mutex);
  const auto [start, size] = mappings.extract(memory).mapped();
  return munmap(start, size);
}
int cuMemAllocHost_v2(void **memory, size_t n_bytes) { return cuMemAlloc_v2(memory, n_bytes); }
int cuMemFreeHost(void *memory) { return cuMemFree_v2(memory); }

int cuLaunchKernel(Kernel *kernel, int n_blocks, int, int, int n_threads, int, int, int n_bytes, void *,
                   void **arguments, void **)
{
  const std::lock_guard guard(mutex);
  if (n_bytes > MOST_SHARED_BYTES || n_threads > 1024 || n_blocks < 1) return INVALID_VALUE;
  if (kernel->name == variable("EMULATED_SKIP")) return 0;
  if (kernel->name == "network") std::ofstream(variable("EMULATED_LOG"), std::ios::app) << n_blocks << "\n";
  const bool backward = variable("EMULATED_ORDER") == "backward";
  const auto run_block = (bool (*)(void *, void *, int, int, int, void *, bool)) dlsym(kernel->module, "run_block");
  void *shared = nullptr;
  cuMemAlloc_v2(&shared, n_bytes);
  bool agrees = true;    // on every barrier
  for (int k = 0; k < n_blocks && agrees; k++)
    agrees = run_block(kernel->function, arguments[0], backward ? n_blocks - 1 - k : k, n_blocks,
                       n_threads, std::memset(shared, 0xff, n_bytes), backward);
  cuMemFree_v2(shared);
  return agrees ? 0 : LAUNCH_FAILED;
}
}
