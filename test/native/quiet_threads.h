// GCC 12's address sanitizer does not guard its allocator across a fork: a child would wait for
// ever for a lock that another thread of the parent held.
#pragma once

#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <string>

namespace falcon::test {

inline bool OtherThreadsSleep() {
  for (const auto& task : std::filesystem::directory_iterator("/proc/self/task")) {
    std::string line;
    std::getline(std::ifstream(task.path() / "stat"), line);
    const bool is_other = task.path().filename() != std::to_string(gettid());
    if (is_other && line.find(") S ") == std::string::npos) return false;
  }
  return true;
}

// Gives up after two seconds, since a thread may poll.
inline void QuietThreadsForSanitizer() {
#ifdef __SANITIZE_ADDRESS__
  for (int ms = 0; ms < 2000 && !OtherThreadsSleep(); ++ms) usleep(1000);
#endif
}

}  // namespace falcon::test
