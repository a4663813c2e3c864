// Whether another process is at work, as the kernel counts it.
#include "os/process_use.h"

#include <ctime>
#include <fstream>
#include <string>

#include "check.h"
#include "child_process.h"
#include "wait_until.h"

namespace falcon::test {
namespace {

// Begins when it is told to, and ends when its parent does.
int Spin(int from_parent, int to_parent) {
  char byte = 0;
  if (read(from_parent, &byte, 1) != 1) return 1;
  constexpr clock_t kWork = CLOCKS_PER_SEC / 50;
  for (const clock_t began = clock(); clock() - began < kWork;) {
  }
  if (write(to_parent, &byte, 1) != 1) return 1;
  return read(from_parent, &byte, 1) == 0 ? 0 : 1;
}

TEST(a_process_that_waits_uses_nothing_and_one_that_works_does) {
  const Child child(Spin);
  ProcessUse use;
  use.Watch(child.pid());
  const Nanoseconds begun = use.Busy();
  if (begun == ProcessUse::kUnknown) {
    std::printf("# skipped: this kernel keeps no /proc/PID/task/TID/schedstat\n");
    return;
  }
  // A child that still waits for its first time slice would also look settled.
  REQUIRE(WaitUntil([&] {
    std::string line;
    std::getline(std::ifstream("/proc/" + std::to_string(child.pid()) + "/stat"), line);
    return line.find(") S ") != std::string::npos;
  }));
  // It settles, and then nothing changes.
  Nanoseconds resting = begun;
  for (int looks = 0; looks < 1000; ++looks) {
    usleep(2000);
    const Nanoseconds now = use.Busy();
    if (now == resting && looks > 5) break;
    resting = now;
  }
  CHECK(use.Busy() == resting);
  char byte = 1;
  REQUIRE(write(child.to(), &byte, 1) == 1);
  REQUIRE(read(child.from(), &byte, 1) == 1);
  CHECK(use.Busy() - resting > kMillisecond);
}

TEST(nobody_is_at_work_where_nobody_is) {
  ProcessUse use;
  CHECK(use.Busy() == ProcessUse::kUnknown);
  Child child([](int, int) { return 0; });
  use.Watch(child.pid());
  child.Wait();
  CHECK(use.Busy() == ProcessUse::kUnknown);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
