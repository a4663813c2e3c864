#include "confine/landlock.h"

#include <fcntl.h>
#include <linux/filter.h>
#include <linux/magic.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <cstddef>

namespace falcon::landlock {
namespace {

constexpr unsigned kAskVersion = 1;
constexpr int kPathBeneath = 1;
constexpr uint64_t kTcpBindAndConnect = 0b11;
constexpr uint64_t kAbstractSocketsAndSignals = 0b11;
constexpr uint64_t kFileRights =
    kExecute | kWriteFile | kReadFile | kTruncate | kDeviceIoctl | kConnectUnix;
// Above the descriptors that the program is told of by number, some of which may be closed.
constexpr int kFirstPinnedFd = 128;

// An older kernel accepts the later fields if they are zero.
struct RulesetAttributes {
  uint64_t files;
  uint64_t network;
  uint64_t scopes;
};

struct [[gnu::packed]] PathBeneath {
  uint64_t rights;
  int32_t fd;
};

// Each version has added its rights above the earlier ones.
uint64_t FileRightsOf(long version) {
  if (version >= 9) return (kConnectUnix << 1U) - 1;
  if (version >= 5) return (kDeviceIoctl << 1U) - 1;
  if (version >= 3) return (kTruncate << 1U) - 1;
  return version == 2 ? kTruncate - 1 : (kTruncate >> 1U) - 1;
}

// A rule belongs to an inode. These file systems make a new one for a path that nobody holds open.
bool RenewsInodes(int fd) {
  struct statfs volume {};
  return fstatfs(fd, &volume) == 0 &&
         (volume.f_type == PROC_SUPER_MAGIC || volume.f_type == V9FS_MAGIC);
}

// Landlock ignores truncate(2) before version 3. The filters of QEMU and swtpm refuse the system
// calls of other architectures.
bool DenyTruncate() {
  std::array<sock_filter, 4> steps{{
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_truncate, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EACCES),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
  }};
  const sock_fprog program{steps.size(), steps.data()};
  return prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0;
}

}  // namespace

bool Ruleset::Create() {
  const long version = syscall(SYS_landlock_create_ruleset, nullptr, 0, kAskVersion);
  if (version < 0) return false;
  handled_ = FileRightsOf(version);
  const RulesetAttributes attributes{handled_, version >= 4 ? kTcpBindAndConnect : 0,
                                     version >= 6 ? kAbstractSocketsAndSignals : 0};
  fd_.Reset(
      static_cast<int>(syscall(SYS_landlock_create_ruleset, &attributes, sizeof attributes, 0)));
  return fd_.valid();
}

bool Ruleset::Allow(const char* path, uint64_t rights) {
  const UniqueFd target(open(path, O_PATH | O_CLOEXEC));
  struct stat facts {};
  if (!target.valid() || fstat(target.get(), &facts) != 0) return false;
  const PathBeneath rule{rights & handled_ & (S_ISDIR(facts.st_mode) ? handled_ : kFileRights),
                         target.get()};
  if (rule.rights == 0) return true;
  // EBADFD is for a memfd, which Landlock does not restrict.
  if (syscall(SYS_landlock_add_rule, fd_.get(), kPathBeneath, &rule, 0) != 0)
    return errno == EBADFD;
  return !RenewsInodes(target.get()) || fcntl(target.get(), F_DUPFD, kFirstPinnedFd) >= 0;
}

bool Ruleset::Enforce() {
  if (syscall(SYS_landlock_restrict_self, fd_.get(), 0) != 0) return false;
  return (handled_ & kTruncate) != 0 || DenyTruncate();
}

}  // namespace falcon::landlock
