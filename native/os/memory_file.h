// Files in memory that do not depend on room in /dev/shm.
//
// A memfd counts against no file system. Where it needs a name, that is a symbolic link to
// /proc/PID/fd/N, which takes no block of a tmpfs. The link is valid while the descriptor is open.
#pragma once

#include <cstdint>
#include <string>

#include "os/unique_fd.h"

namespace falcon {

// What the host can still give without running short.
[[nodiscard]] uint64_t SpareMemoryBytes();

// Private to this user. Its path is /proc/self/fd/N. Invalid: see errno.
[[nodiscard]] UniqueFd MakeAnonymousFile(const std::string& name);

// The file's file system has less room than `bytes`, and the host's memory has more.
[[nodiscard]] bool NeedsMemfd(int fd, uint64_t bytes);

// As MakePrivateFile, for a file that may grow to `bytes`. It is a link to a memfd if it needs one.
[[nodiscard]] UniqueFd MakeMemoryFile(const std::string& path, uint64_t bytes, std::string* why);

// By how much such a file can grow.
[[nodiscard]] uint64_t RoomOf(int fd);

// As open(2) with O_NOFOLLOW and mode 0600, but it also opens the paths of the files above.
[[nodiscard]] UniqueFd OpenMemoryFile(const std::string& path, int flags);

}  // namespace falcon
