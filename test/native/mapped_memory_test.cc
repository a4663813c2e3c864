// An access beside mapped memory ends the process.
#include "os/mapped_memory.h"

#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <cstddef>

#include "check.h"

namespace falcon {
namespace {

constexpr std::ptrdiff_t kBytes = 8192;

bool SurvivesWrite(std::ptrdiff_t bytes, std::ptrdiff_t at) {
  const pid_t child = fork();
  if (child == 0) {
    prctl(PR_SET_DUMPABLE, 0);
    close(STDERR_FILENO);  // a sanitizer would report
    // Without guards, these would be adjacent.
    const MappedMemory above(bytes);
    const MappedMemory memory(bytes);
    const MappedMemory below(bytes);
    std::atomic_ref(memory.data()[at]).store(std::byte{1});
    _exit(0);
  }
  int status = -1;
  CHECK(child > 0);
  CHECK(waitpid(child, &status, 0) == child);
  return status == 0;
}

TEST(OnlyItsOwnBytesCanBeWritten) {
  CHECK(SurvivesWrite(kBytes, 0));
  CHECK(SurvivesWrite(kBytes, kBytes - 1));
  CHECK(!SurvivesWrite(kBytes, -1));
  CHECK(!SurvivesWrite(kBytes, kBytes));
}

#ifdef __SANITIZE_ADDRESS__
TEST(TheSanitizerGuardsTheRestOfItsLastPage) {
  CHECK(SurvivesWrite(100, 99));
  CHECK(!SurvivesWrite(100, 100));
}
#endif

}  // namespace
}  // namespace falcon

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
