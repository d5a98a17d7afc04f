// Preloaded into MPI ranks: the time that a run would take if each rank had a core of its own.
// A rank's clock follows its processor time outside MPI. A collective call sets the clocks of its
// ranks to the latest one. So ranks that share a busy core can still be timed.
#include <dlfcn.h>
#include <mpi.h>
#include <time.h>

namespace {
constexpr double CALL_S = 2e-6;  // assumed for each call, as in shared memory
double clock_s, left_s;

double read_processor_s()
{
  timespec now;
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
  return now.tv_sec + 1e-9 * now.tv_nsec;
}

void meet(MPI_Comm comm) { PMPI_Allreduce(MPI_IN_PLACE, &clock_s, 1, MPI_DOUBLE, MPI_MAX, comm); }
}  // namespace

extern "C" double read_clock_s() { return clock_s + read_processor_s() - left_s; }

extern "C" void set_clock_s(double time_s)
{
  clock_s = time_s;
  left_s = read_processor_s();
}

// All arguments of MPI are integers or pointers, so one signature passes on those of any call.
// COMM is the place of the communicator of a collective call, counted from 1, or 0.
#define WRAP(NAME, COMM)                                                                     \
  extern "C" int timed_##NAME(long, long, long, long, long, long, long, long, long, long,    \
                              long, long) __asm__("MPI_" #NAME);                             \
  int timed_##NAME(long a, long b, long c, long d, long e, long f, long g, long h, long i,   \
                   long j, long k, long l)                                                   \
  {                                                                                          \
    static auto call = (decltype(&timed_##NAME)) dlsym(RTLD_DEFAULT, "PMPI_" #NAME);         \
    clock_s = read_clock_s() + CALL_S;                                                       \
    const long arguments[] = {0, a, b, c, d, e, f, g, h, i};                                 \
    if (COMM) meet((MPI_Comm) arguments[COMM]);                                              \
    const int code = call(a, b, c, d, e, f, g, h, i, j, k, l);                               \
    set_clock_s(clock_s);                                                                    \
    return code;                                                                             \
  }
#define WRAP_BOTH(NAME, COMM) WRAP(NAME, COMM) WRAP(NAME##_c, COMM)

WRAP(Init, 0) WRAP(Init_thread, 0) WRAP(Wait, 0) WRAP(Waitall, 0) WRAP(Waitany, 0) WRAP(Mprobe, 0)
WRAP_BOTH(Send, 0) WRAP_BOTH(Recv, 0) WRAP_BOTH(Mrecv, 0) WRAP_BOTH(Sendrecv, 0)
WRAP(Barrier, 1) WRAP(Comm_dup, 1) WRAP(Comm_split, 1) WRAP(Comm_split_type, 1) WRAP(Cart_create, 1)
WRAP_BOTH(Bcast, 5) WRAP_BOTH(Allreduce, 6) WRAP_BOTH(Scan, 6) WRAP_BOTH(Reduce, 7)
WRAP_BOTH(Allgather, 7) WRAP_BOTH(Allgatherv, 8) WRAP_BOTH(Gather, 8) WRAP_BOTH(Scatter, 8)
WRAP_BOTH(Gatherv, 9) WRAP_BOTH(Scatterv, 9)
