// The log on a volume that is full or fails: it reuses its room, or waits and loses nothing.
#include <array>
#include <cerrno>

#include "wait_until.h"
#include "wal_fixture.h"

namespace falcon::test {
namespace {

// Seven fill a segment.
constexpr size_t kPayloadBytes = 19'000;

// As the data plane does for entries that are committed at once.
bool AppendAndRelease(Harness& h) {
  if (!h.AppendAlone(1, kPayloadBytes)) return false;
  h.wal->Release(0, h.log.last_op());
  return true;
}

void FillVolumeAfterFirstEntry(Harness& h) {
  REQUIRE(h.Open().ok());
  REQUIRE(AppendAndRelease(h));
  h.storage.SetCapacity(0);
}

void CutPower(Harness& h) {
  h.wal.reset();
  h.storage.LosePower();
  REQUIRE(h.Open().ok());
  CHECK(!h.recovered.damaged);
}

TEST(a_young_log_continues_on_a_full_volume_and_recovers_no_stale_entry) {
  for (int entries = 20; entries < 28; ++entries) {
    Harness h;
    FillVolumeAfterFirstEntry(h);
    for (int i = 0; i < entries; ++i) REQUIRE(AppendAndRelease(h));
    CHECK(h.storage.Paths().size() == 2);
    CutPower(h);
    CHECK(h.recovered.first_op > 1);
    CHECK(h.recovered.torn_bytes == 0);
    CHECK(h.Holds(h.log));
    for (int i = 0; i < 16; ++i) REQUIRE(AppendAndRelease(h));
  }
}

TEST(a_log_leaves_the_last_room_of_its_volume_to_others) {
  Harness h;
  h.storage.SetCapacity(5 * h.options.segment_bytes);
  REQUIRE(h.Open().ok());
  for (int i = 0; i < 60; ++i) REQUIRE(AppendAndRelease(h));
  CHECK(h.storage.FreeBytes("wal") == h.options.segment_bytes);
}

TEST(needed_entries_are_not_overwritten_and_the_log_waits_for_room_or_a_release) {
  for (const bool room : {true, false}) {
    Harness h;
    FillVolumeAfterFirstEntry(h);
    while (h.AppendAlone(1, kPayloadBytes)) continue;
    CHECK(h.wal->fault() == WalFault::kFull);
    CHECK(!h.AppendAlone(1));
    CHECK(h.durable() == 14);
    CHECK(h.Reads(h.log, 1, 15));
    if (room) {
      h.storage.SetCapacity(UINT64_MAX);
    } else {
      h.wal->Release(0, 14);
    }
    CHECK(h.Drain());
    CutPower(h);
    CHECK(h.Holds(h.log));
  }
}

TEST(a_log_is_rebased_on_a_full_volume) {
  Harness h;
  FillVolumeAfterFirstEntry(h);
  for (const Op op : {100, 200}) {
    CHECK(h.wal->Rebase({op, 1, 1}) > 0);
    CHECK(h.Drain());
  }
  CutPower(h);
  CHECK(h.recovered.last_op == 200);
}

TEST(a_power_cut_or_an_outage_at_any_step_of_a_reuse_loses_nothing) {
  for (uint64_t stop = 1; stop < 90; ++stop) {
    for (const bool resumes : {false, true}) {
      Harness h(stop);
      FillVolumeAfterFirstEntry(h);
      h.storage.StopAfter(stop);
      while (AppendAndRelease(h)) continue;
      REQUIRE(h.storage.stopped());
      if (resumes) {
        h.storage.Resume();
        for (int i = 0; i < 16; ++i) REQUIRE(AppendAndRelease(h));
      }
      const size_t durable = h.durable();
      CutPower(h);
      CHECK(h.Matches(durable) >= 0);
    }
  }
}

// The simulated disk marks the pages of a failed force clean, so a mere retry would lose them.
TEST(what_a_failed_force_covered_is_written_again) {
  for (int before = 0; before < 16; ++before) {
    const int error = std::array{EIO, ENOSPC, EDQUOT}[before % 3];
    Harness h;
    FillVolumeAfterFirstEntry(h);
    for (int i = 0; i < before; ++i) REQUIRE(AppendAndRelease(h));
    const size_t durable = h.durable();
    h.storage.FailForces(error);
    CHECK(!AppendAndRelease(h));
    CHECK(!h.AppendAlone(1));
    CHECK(h.wal->fault() == (error == EIO ? WalFault::kFailed : WalFault::kFull));
    CHECK(h.durable() == durable);
    h.storage.FailForces(0);
    CHECK(h.Drain());
    CutPower(h);
    CHECK(h.recovered.torn_bytes == 0);
    CHECK(h.Holds(h.log));
  }
}

TEST(an_unforced_log_whose_force_failed_is_written_again_unless_it_is_lost) {
  for (const bool lost : {false, true}) {
    Harness h;
    h.options.force = false;
    REQUIRE(h.Open().ok());
    for (int i = 0; i < 3; ++i) REQUIRE(h.AppendAlone(1));
    h.storage.FailForces(EIO);
    h.wal->SetForce(true);
    CHECK(!h.Drain());
    h.storage.FailForces(0);
    if (lost) h.storage.FlipBit(LastSegment(h.storage), (kSegmentHeaderBytes + 100) * 8);
    CHECK(h.Drain() != lost);
    CHECK(h.wal->forces() != lost);
    if (lost) continue;
    CutPower(h);
    CHECK(h.Holds(h.log));
  }
}

TEST(the_thread_retries_by_itself) {
  Harness h;
  REQUIRE(h.Open().ok());
  h.storage.StopAfter(1);
  REQUIRE(h.wal->StartThread().ok());
  CHECK(h.Append(1));
  h.wal->Flush();
  CHECK(WaitUntil([&] { return h.wal->failed(); }));
  h.storage.Resume();
  CHECK(WaitUntil([&] { return h.wal->durable() == 1; }));
  CHECK(!h.wal->failed());
  h.wal->StopThread();
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
