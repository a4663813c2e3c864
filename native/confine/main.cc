// Executes a program with no_new_privs, and with access to the listed paths alone:
//
//   falcon-confine [--user ID] [--read|--execute|--write|--listen|--connect PATH]... -- PROGRAM ...
//
// src/adapters/qemu/confinement.ts chooses the paths. After a package upgrade the daemon of an
// earlier release runs this, so the options must keep their meaning.
#include <grp.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <charconv>
#include <cstdio>
#include <cstring>
#include <span>
#include <string_view>

#include "confine/landlock.h"

namespace falcon::landlock {
namespace {

constexpr int kFailed = 125;

struct Option {
  std::string_view name;
  uint64_t rights;
};

constexpr std::array<Option, 5> kOptions{{
    {"--read", kReadFile | kReadDirectory},
    {"--execute", kReadFile | kExecute},
    {"--write", kReadFile | kWriteFile | kTruncate | kDeviceIoctl},
    {"--listen", kMakeSocket},
    {"--connect", kConnectUnix},
}};

int Fail(const char* what) {
  std::fprintf(stderr, "falcon-confine: %s: %s\n", what, std::strerror(errno));
  return kFailed;
}

int FailUsage(const char* word) {
  errno = EINVAL;
  return Fail(word);
}

uint64_t RightsOf(std::string_view name) {
  for (const Option& option : kOptions)
    if (option.name == name) return option.rights;
  return 0;
}

bool BecomeUser(std::string_view text) {
  uid_t id = 0;
  const auto [end, error] = std::from_chars(text.begin(), text.end(), id);
  errno = EINVAL;
  return error == std::errc() && end == text.end() && setgroups(0, nullptr) == 0 &&
         setresgid(id, id, id) == 0 && setresuid(id, id, id) == 0;
}

// `words` is followed by a null pointer.
int Run(std::span<char*> words) {
  Ruleset ruleset;
  if (!ruleset.Create()) return Fail("Landlock is not available");
  const char* user = nullptr;
  for (; words.size() >= 2 && std::string_view(words[0]) != "--"; words = words.subspan(2)) {
    if (std::string_view(words[0]) == "--user") {
      user = words[1];
      continue;
    }
    const uint64_t rights = RightsOf(words[0]);
    if (rights == 0) return FailUsage(words[0]);
    // A path that cannot be reached stays denied. The program reports it, if it needs it.
    if (!ruleset.Allow(words[1], rights) && errno != ENOENT) Fail(words[1]);
  }
  if (words.size() < 2) return FailUsage("-- PROGRAM");
  if (user != nullptr && !BecomeUser(user)) return Fail("--user");
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || !ruleset.Enforce())
    return Fail("Landlock cannot be enforced");
  execv(words[1], &words[1]);
  return Fail(words[1]);
}

}  // namespace
}  // namespace falcon::landlock

int main(int count, char** words) {
  if (count < 1) return falcon::landlock::kFailed;
  return falcon::landlock::Run(std::span(words, static_cast<size_t>(count)).subspan(1));
}
