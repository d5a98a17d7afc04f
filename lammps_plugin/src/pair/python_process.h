// A connection to a process of quorum_md.lammps.evaluate, which all styles with the same model share.
// If that process serves a GPU, each style has a connection of its own. It ends when its last socket is
// closed, and so always with LAMMPS.

#pragma once

#include "common/places.h"
#include "pair/loaded_models.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <sys/wait.h>

#include <cstring>
#include <filesystem>
#include <stdexcept>

namespace quorum {

class PythonProcess {
 public:
  struct Answer {
    std::string text;
    std::vector<double> numbers;
  };
  // the first number of a message
  static constexpr double ENERGIES = 0, BEFORE_GRADIENT = 1, GRADIENT = 2, REMAINDERS = 3, FILES = 4,
                          IN_TURN = 5;

  // Returns the process of a model. A new one is started if the files of the model have changed.
  static std::shared_ptr<PythonProcess> open(const Options &options, const std::string &driven_by)
  {
    static Loaded<PythonProcess> loaded;
    // a Python file may choose its members by the folder and the environment
    auto key = key_of(options.file + " " + driven_by, options) + std::filesystem::current_path().string();
    for (char **variable = environ; *variable; variable++)
      // torch sets this one when it fits a surrogate
      if (std::string(*variable).rfind("TORCHINDUCTOR_CACHE_DIR=", 0) != 0) key += *variable;
    auto process = loaded.find(key, [](const auto &kept) {
      return (!kept->is_shared_ || kept.use_count() == 1) && kept->is_current();
    });
    if (process) return process;
    loaded.close_idle();
    process = std::make_shared<PythonProcess>();
    process->start(options, driven_by);
    loaded.add(key, process);
    return process;
  }

  ~PythonProcess()
  {
    if (parent_ != ::getpid()) return;
    ::shutdown(socket_, SHUT_RDWR);    // a fork may have the socket too
    ::close(socket_);
    if (process_ > 0) ::waitpid(process_, nullptr, 0);
  }

  const Answer &facts() const { return facts_; }
  bool is_shared() const { return is_shared_; }

  Answer ask(std::vector<double> message) const
  {
    auto n = int64_t(message.size());
    message.insert(message.begin(), 0.0);    // in one piece, so that the process wakes up once
    std::memcpy(message.data(), &n, sizeof(n));
    transfer(message.data(), message.size() * sizeof(double), ::send);
    return receive();
  }

 private:
  bool is_current() const
  {
    try {
      return ask({FILES}).numbers[0] != 0.0;
    } catch (const std::runtime_error &) {    // it has ended
      return false;
    }
  }

  void start(const Options &options, const std::string &driven_by)
  {
    const char *given = std::getenv("QUORUM_PYTHON");
    const std::string python = given && *given ? given : places.python;
    const auto rank = std::to_string(options.local_rank);
    const char *const words[] = {python.c_str(), "-P", "-m", "quorum_md.lammps.evaluate",
                                 options.file.c_str(), options.device.c_str(), options.dtype.c_str(),
                                 options.extensions.c_str(), rank.c_str(), driven_by.c_str(), nullptr};
    int ends[2];
    if (::socketpair(AF_UNIX, SOCK_STREAM, 0, ends))
      throw std::runtime_error("no socket to Python can be opened");
    for (const int end : ends) ::fcntl(end, F_SETFD, FD_CLOEXEC);
    process_ = ::vfork();    // not fork: memory that the network writes to must not be copied
    if (process_ == 0) {
      ::setsid();    // Ctrl-C is for LAMMPS
      ::dup2(ends[1], 0);
      ::dup2(2, 1);    // keep the output of packages out of the log
      ::execvp(words[0], const_cast<char *const *>(words));
      ::_exit(127);
    }
    parent_ = ::getpid();
    socket_ = ends[0];
    ::close(ends[1]);
    lost_message_ = python + " cannot run quorum-md; set the environment variable QUORUM_PYTHON to "
                             "the Python that it is installed in";
    facts_ = receive();
    lost_message_ = "its Python process has ended; look for what it wrote, or for too little memory";
    is_shared_ = ask({FILES}).numbers[1] != 0.0;
    // quorum_md.lammps.replica reads these words
    if (is_shared_) lost_message_ = "the process that serves the GPU has ended";
  }

  // Receives a text and numbers. Without numbers, the text is an error message.
  Answer receive() const
  {
    int64_t sizes[2];
    transfer(sizes, sizeof(sizes), ::recv);
    Answer answer = {std::string(size_t(sizes[0]), ' '), std::vector<double>(size_t(sizes[1]))};
    transfer(answer.text.data(), answer.text.size(), ::recv);
    transfer(answer.numbers.data(), answer.numbers.size() * sizeof(double), ::recv);
    if (answer.numbers.empty()) throw std::runtime_error(answer.text);
    return answer;
  }

  // Transfers all bytes, by send or recv.
  template <class Call> void transfer(void *data, size_t n_bytes, const Call &call) const
  {
    for (size_t done = 0; done < n_bytes;) {
      const auto n = call(socket_, static_cast<char *>(data) + done, n_bytes - done, MSG_NOSIGNAL);
      if (n == 0 || (n < 0 && errno != EINTR)) throw std::runtime_error(lost_message_);
      done += size_t(std::max<ssize_t>(n, 0));
    }
  }

  int socket_ = -1;
  bool is_shared_ = false;
  pid_t parent_ = 0, process_ = 0;
  std::string lost_message_;
  Answer facts_;
};

}    // namespace quorum
