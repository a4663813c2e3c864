// A Landlock ruleset, which denies all that the running kernel can deny and that no rule allows.
//
// The constants are those of landlock(7). They are defined here because the build host's headers
// may be older than the kernel that runs this.
#pragma once

#include <cstdint>

#include "os/unique_fd.h"

namespace falcon::landlock {

constexpr uint64_t kExecute = 1U << 0U;
constexpr uint64_t kWriteFile = 1U << 1U;
constexpr uint64_t kReadFile = 1U << 2U;
constexpr uint64_t kReadDirectory = 1U << 3U;
constexpr uint64_t kMakeSocket = 1U << 9U;
constexpr uint64_t kTruncate = 1U << 14U;
constexpr uint64_t kDeviceIoctl = 1U << 15U;
constexpr uint64_t kConnectUnix = 1U << 16U;

// Each function that returns false has set errno.
class Ruleset {
 public:
  [[nodiscard]] bool Create();
  // For a file, or for all that is beneath a directory. Symbolic links are followed.
  [[nodiscard]] bool Allow(const char* path, uint64_t rights);
  // For this thread and what it executes. Needs no_new_privs.
  [[nodiscard]] bool Enforce();

 private:
  UniqueFd fd_;
  uint64_t handled_ = 0;
};

}  // namespace falcon::landlock
