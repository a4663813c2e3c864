// Files of this user that nobody else may touch.
//
// Whoever could choose what stands at a path could make a root process write into another file,
// wait for ever, or tell the guest's memory. So no link is followed, nothing is waited for, and
// what was opened is looked at before it is used. Links to memfds are the exception
// (memory_file.h).
#pragma once

#include <sys/stat.h>

#include <string>

#include "os/unique_fd.h"

namespace falcon {

// Opens what must exist, for reading and writing. Invalid, with the reason in `*why`: it cannot be
// opened, or is no `type` (S_IFREG, S_IFIFO) of this user with a mode that keeps others out.
[[nodiscard]] UniqueFd OpenPrivateFile(const std::string& path, mode_t type, std::string* why);
// Makes what must not exist yet.
[[nodiscard]] UniqueFd MakePrivateFile(const std::string& path, std::string* why);
// Whether what stands at the path is the file that is open as `fd`: others may have tidied up.
[[nodiscard]] bool IsFileOf(const std::string& path, int fd);

}  // namespace falcon
