// Marks of outputs on their way to the primary: in their order, whole, and late rather than wrong.
#include "plane/replication/mark_ring.h"

#include <atomic>
#include <cstring>
#include <memory>
#include <thread>
#include <vector>

#include "check.h"
#include "sim/native/sim_fabric.h"

namespace {

using falcon::kMarkRecords;
using falcon::kMarkRingBytes;
using falcon::MarkReader;
using falcon::MarkRecord;
using falcon::MarkWriter;
using falcon::OutputMark;

constexpr uint64_t kConnection = 77;
constexpr uint64_t kRingAt = 64;

struct Bed {
  explicit Bed(falcon::SimOptions options = {})
      : network(options), a(network.MakeFabric(0)), b(network.MakeFabric(1)) {
    CHECK(b->AddRegion(0, kRingAt + kMarkRingBytes).ok());
    Connect(kConnection);
  }
  void Connect(uint64_t connection) {
    a->Disconnect(1);
    CHECK(a->Connect(1, connection, b->Descriptor()).ok());
    writer.Reset(connection, {0, kRingAt});
    reader.Reset(connection, b->region(0).subspan(kRingAt, kMarkRingBytes));
  }
  void Say(uint64_t n) { writer.Add(*a, 1, 5, Made(n)); }
  static OutputMark Made(uint64_t n) { return {n, 2 * n, 3 * n}; }

  falcon::SimNetwork network;
  std::unique_ptr<falcon::Fabric> a, b;
  MarkWriter writer;
  MarkReader reader;
};

TEST(marks_come_in_their_order_over_many_laps) {
  Bed bed({.lazy_completions = true});
  uint64_t said = 0, heard = 0;
  MarkRecord record{};
  for (int round = 0; round < 2000; ++round) {
    for (int i = 0; i < round % 7; ++i) bed.Say(++said);
    bed.writer.Post(bed.a.get(), 1);
    bed.network.DeliverEverything();
    static_cast<void>(bed.a->Poll());
    for (; bed.reader.Next(&record); ++heard) {
      REQUIRE(record.mark.flow == heard + 1);
      REQUIRE(record.mark.hash == 3 * (heard + 1));
      REQUIRE(record.since == 5);
    }
    REQUIRE(heard == said);
  }
  CHECK(heard > 3 * kMarkRecords);
}

TEST(a_reader_that_is_too_late_goes_on_with_what_is_there) {
  Bed bed;
  MarkRecord record{};
  for (uint64_t n = 1; n <= 3 * kMarkRecords + 5; ++n) {
    bed.Say(n);
    bed.writer.Post(bed.a.get(), 1);
    bed.network.DeliverEverything();
  }
  uint64_t last = 0, heard = 0;
  for (; bed.reader.Next(&record); ++heard) {
    CHECK(record.mark.flow > last);
    last = record.mark.flow;
  }
  CHECK(last == 3 * kMarkRecords + 5);
  CHECK(heard <= kMarkRecords);
}

TEST(what_an_earlier_connection_said_is_not_heard) {
  Bed bed;
  MarkRecord record{};
  for (uint64_t n = 1; n <= 10; ++n) bed.Say(n);
  bed.writer.Post(bed.a.get(), 1);
  bed.network.DeliverEverything();
  bed.Connect(kConnection + 1);
  CHECK(!bed.reader.Next(&record));
  CHECK(!bed.reader.MayHaveNext());
  bed.Say(100);
  bed.writer.Post(bed.a.get(), 1);
  bed.network.DeliverEverything();
  CHECK(bed.reader.Next(&record));
  CHECK(record.mark.flow == 100);
  CHECK(!bed.reader.Next(&record));
}

// A thread writes as a device does, word by word, while the reader looks: a mark that was read in
// the middle of being written must be found again.
TEST(a_mark_is_heard_though_it_was_read_while_it_was_written) {
  constexpr uint64_t kMarks = 300'000;
  std::vector<uint64_t> memory(kMarkRingBytes / sizeof(uint64_t));
  const auto ring = std::as_writable_bytes(std::span(memory));
  MarkReader reader;
  reader.Reset(kConnection, ring);
  std::atomic<uint64_t> heard{0};
  std::thread writer([&] {
    for (uint64_t n = 1; n <= kMarks; ++n) {
      while (n - heard.load() >= kMarkRecords) std::this_thread::yield();
      MarkRecord record{n, 5, Bed::Made(n), 0};
      record.check = MarkCheck(kConnection, record);
      const auto piece = std::as_bytes(std::span(&record, 1));
      falcon::CopyIntoShared(ring.data() + n % kMarkRecords * sizeof record, std::span(&piece, 1));
    }
  });
  MarkRecord record{};
  const falcon::Nanoseconds give_up = falcon::MonotonicNow() + 60 * falcon::kSecond;
  while (heard.load() < kMarks && falcon::MonotonicNow() < give_up) {
    if (!reader.Next(&record)) continue;
    CHECK(record.mark.flow == heard.load() + 1);
    heard.store(record.mark.flow);
  }
  const bool all = heard.load() == kMarks;
  heard.store(kMarks);
  writer.join();
  CHECK(all);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
