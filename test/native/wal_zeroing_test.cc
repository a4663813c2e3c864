// Blocks ahead of the log's end are written early, and that never harms the log.
#include <algorithm>

#include "wal_fixture.h"

namespace {

using namespace falcon;
using namespace falcon::test;

TEST(blocks_are_zeroed_ahead_of_small_batches_only) {
  for (const size_t payload_bytes : {100u, 10'000u}) {
    constexpr uint64_t kProbes = 32;
    WalOptions options = SmallOptions();
    options.segment_bytes = 1 << 20;
    Harness harness(1, options);
    REQUIRE(harness.Open().ok());
    REQUIRE(harness.AppendAlone(1, payload_bytes));
    // Bits behind the place where the log will end show whether anything was written there.
    const std::string path = LastSegment(harness.storage);
    const uint64_t end = kSegmentHeaderBytes + 80 * harness.wal->counters().bytes;
    for (uint64_t i = 0; i < kProbes; ++i) harness.storage.FlipBit(path, 8 * (end + i * 1024));
    for (int batch = 1; batch < 80; ++batch) REQUIRE(harness.AppendAlone(1, payload_bytes));
    const auto ahead = std::span(harness.storage.Contents(path)).subspan(end);
    const uint64_t zeros = static_cast<uint64_t>(std::ranges::count(ahead, std::byte{0}));
    CHECK(ahead.size() - zeros == (payload_bytes == 100 ? 0 : kProbes));
  }
}

TEST(a_power_loss_while_zeroing_loses_no_durable_entry) {
  for (uint64_t operations = 1; operations < 200; operations += 3) {
    Harness harness(operations);
    REQUIRE(harness.Open().ok());
    for (int batch = 0; batch < 62; ++batch) REQUIRE(harness.AppendAlone(1, 1200));
    harness.storage.StopAfter(operations);
    while (harness.AppendAlone(1, 1200)) continue;
    const size_t durable = harness.durable();
    harness.wal.reset();
    harness.storage.LosePower();
    REQUIRE(harness.Open().ok());
    CHECK(!harness.recovered.damaged);
    CHECK(harness.Matches(durable) >= 0);
    for (const std::string& path : Segments(harness.storage))
      CHECK(harness.storage.Contents(path).size() == harness.options.segment_bytes);
  }
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
