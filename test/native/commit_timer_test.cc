// The sampled histogram of commit latency.
#include "plane/replication/commit_timer.h"

#include "check.h"

namespace {

using namespace falcon;

int EntriesUntilSample(CommitTimer& timer) {
  int entries = 1;
  while (!timer.IsNext() && entries < 1000) ++entries;
  return entries;
}

TEST(one_entry_is_timed_at_a_time) {
  CommitTimer timer;
  CHECK(!timer.IsCommittedBy(1000));
  CHECK(EntriesUntilSample(timer) == 17);
  timer.Start(17, 0);
  CHECK(EntriesUntilSample(timer) == 1000);
  CHECK(!timer.IsCommittedBy(16));
  CHECK(timer.IsCommittedBy(17));
  CHECK(timer.IsCommittedBy(18));
  timer.Stop(1);
  CHECK(!timer.IsCommittedBy(18));
  CHECK(EntriesUntilSample(timer) == 17);
}

TEST(buckets_are_powers_of_two_microseconds) {
  CommitTimer timer;
  for (const Nanoseconds took : {Nanoseconds{999}, kMicrosecond, 4 * kMicrosecond, 60 * kSecond}) {
    timer.Start(1, kSecond);
    timer.Stop(kSecond + took);
  }
  const auto& [counts, sum] = timer.times();
  CHECK(counts[0] == 1);
  CHECK(counts[1] == 1);
  CHECK(counts[2] == 0);
  CHECK(counts[3] == 1);
  CHECK(counts.back() == 1);
  CHECK(sum == 60 * kSecond + 5999);
}

TEST(an_entry_of_an_earlier_view_is_no_sample) {
  CommitTimer timer;
  timer.Start(17, 0);
  timer.Cancel();
  CHECK(!timer.IsCommittedBy(17));
  CHECK(EntriesUntilSample(timer) == 17);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
