#include "os/memory_file.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <fstream>

#include "os/private_file.h"
#include "os/status.h"

namespace falcon {
namespace {

// One part in so many of the host's memory is left to others.
constexpr uint64_t kMemoryReserveParts = 10;
constexpr const char* kMemfdPrefix = "falcon:";
constexpr const char* kOwnDescriptors = "/proc/self/fd/";

std::string FileNameOf(const std::string& path) { return path.substr(path.rfind('/') + 1); }

// A link outlives a killed process, whose pid may be reused. So the memfd has the link's name, and
// so had a file that somebody has removed.
bool IsMemfdOf(const std::string& path, const std::string& descriptor) {
  std::error_code error;
  const std::string target = std::filesystem::read_symlink(descriptor, error);
  const std::string prefix = std::string("/memfd:") + kMemfdPrefix;
  if (path.starts_with(kOwnDescriptors)) return target.starts_with(prefix);
  const std::string name = FileNameOf(path) + " (deleted)";
  return target == prefix + name || FileNameOf(target) == name;
}

}  // namespace

uint64_t SpareMemoryBytes() {
  std::ifstream lines("/proc/meminfo");
  uint64_t total_kib = 0;
  uint64_t kib = 0;
  for (std::string key, unit; lines >> key >> kib >> unit;) {
    if (key == "MemTotal:") total_kib = kib;
    if (key == "MemAvailable:") return (kib - std::min(kib, total_kib / kMemoryReserveParts)) << 10;
  }
  return 0;
}

UniqueFd MakeAnonymousFile(const std::string& name) {
  UniqueFd fd(memfd_create((kMemfdPrefix + name).c_str(), MFD_CLOEXEC));
  if (fd.valid() && fchmod(fd.get(), 0600) != 0) return {};
  return fd;
}

bool NeedsMemfd(int fd, uint64_t bytes) {
  struct statvfs volume {};
  if (fstatvfs(fd, &volume) == 0 && volume.f_blocks == 0) return false;
  const uint64_t room = uint64_t{volume.f_bavail} * volume.f_frsize;
  return room < bytes && room < SpareMemoryBytes();
}

UniqueFd MakeMemoryFile(const std::string& path, uint64_t bytes, std::string* why) {
  UniqueFd plain = MakePrivateFile(path, why);
  if (!plain.valid() || !NeedsMemfd(plain.get(), bytes)) return plain;
  UniqueFd fd = MakeAnonymousFile(FileNameOf(path));
  if (!fd.valid()) return plain;
  plain.Reset();
  const std::string target =
      "/proc/" + std::to_string(getpid()) + "/fd/" + std::to_string(fd.get());
  if (unlink(path.c_str()) == 0 && symlink(target.c_str(), path.c_str()) == 0) return fd;
  *why = ErrnoText("link " + path, errno);
  return {};
}

uint64_t RoomOf(int fd) {
  struct statvfs volume {};
  if (fstatvfs(fd, &volume) != 0) return 0;
  // The file system of memfds has no size.
  return volume.f_blocks == 0 ? SpareMemoryBytes() : uint64_t{volume.f_bavail} * volume.f_frsize;
}

UniqueFd OpenMemoryFile(const std::string& path, int flags) {
  flags |= O_NONBLOCK | O_CLOEXEC;
  UniqueFd fd(open(path.c_str(), flags | O_NOFOLLOW, 0600));
  if (fd.valid() || errno != ELOOP) return fd;
  // O_PATH has no effect on what the link points to.
  const UniqueFd target(open(path.c_str(), O_PATH | O_CLOEXEC));
  const std::string descriptor = kOwnDescriptors + std::to_string(target.get());
  if (target.valid() && IsMemfdOf(path, descriptor))
    return UniqueFd(open(descriptor.c_str(), flags, 0600));
  errno = ELOOP;
  return {};
}

}  // namespace falcon
