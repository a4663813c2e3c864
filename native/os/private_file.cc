#include "os/private_file.h"

#include <fcntl.h>
#include <unistd.h>

#include <cerrno>

#include "os/memory_file.h"
#include "os/status.h"

namespace falcon {

UniqueFd OpenPrivateFile(const std::string& path, mode_t type, std::string* why) {
  UniqueFd fd = OpenMemoryFile(path, O_RDWR);
  struct stat file {};
  if (!fd.valid() || fstat(fd.get(), &file) != 0) {
    *why = ErrnoText("open " + path, errno);
    return {};
  }
  if ((file.st_mode & S_IFMT) == type && file.st_uid == geteuid() && (file.st_mode & 077) == 0)
    return fd;
  *why = path + " is not a private " + (type == S_IFIFO ? "FIFO" : "file") + " of this user";
  return {};
}

UniqueFd MakePrivateFile(const std::string& path, std::string* why) {
  UniqueFd fd(open(path.c_str(), O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600));
  if (!fd.valid()) *why = ErrnoText("create " + path, errno);
  return fd;
}

bool IsFileOf(const std::string& path, int fd) {
  struct stat named {};
  struct stat own {};
  return stat(path.c_str(), &named) == 0 && fstat(fd, &own) == 0 && named.st_dev == own.st_dev &&
         named.st_ino == own.st_ino;
}

}  // namespace falcon
