// The data plane's thread also renews the lease, so no step of a resync may grow with the disks or
// with the number of changes. Work is counted in heap blocks, of which a set of pages needs up to
// two for each 128 MiB that it touches.
#include <algorithm>
#include <array>
#include <cstdlib>
#include <filesystem>
#include <new>
#include <string>
#include <vector>

#include "pages/disk_image.h"
#include "pages/page_set_layout.h"
#include "plane/transfer/transfer_parts.h"
#include "plane_pair.h"
#include "session_pair.h"

namespace {
thread_local size_t heap_operations = 0;
thread_local size_t largest_block_bytes = 0;
}  // namespace

[[gnu::noinline]] void* operator new(size_t bytes) {
  ++heap_operations;
  largest_block_bytes = std::max(largest_block_bytes, bytes);
  void* block = std::malloc(bytes == 0 ? 1 : bytes);
  if (block == nullptr) std::abort();
  return block;
}
[[gnu::noinline]] void* operator new(size_t bytes, const std::nothrow_t& /*tag*/) noexcept {
  return operator new(bytes);
}
[[gnu::noinline]] void operator delete(void* block) noexcept {
  ++heap_operations;
  std::free(block);
}
[[gnu::noinline]] void operator delete(void* block, size_t /*bytes*/) noexcept {
  operator delete(block);
}

namespace {

using namespace falcon;
using namespace falcon::test;

constexpr SessionId kSession = 5;
constexpr size_t kRamPages = 256;
constexpr size_t kDiskChunks = 8192;  // 1 TiB
constexpr size_t kDiskPages = kDiskChunks * kSetChunkPages;
constexpr size_t kExtentPages = 256;
// Half of the chunks: one pass over a set that touches them all is four times as much.
constexpr size_t kStepOperationsMost = kDiskChunks / 2;
constexpr size_t kLastChange = kDiskPages - kSetChunkPages;

// Two planes with sparse disks, which differ in the last of the pages that the tests report.
// The folder is the first base, so that it outlives the planes' threads, which remove files in it.
class Resync : private Folder, public Pair {
 public:
  explicit Resync(size_t ram_pages = kRamPages)
      : Pair(64 << 10, 3, true), options(SessionOf(ram_pages * kPageBytes)) {
    CHECK(Lead());
    for (PeerId i = 0; i < 2; ++i) {
      CHECK(WriteFile(Path("ram", i), {}).ok());
      std::filesystem::resize_file(Path("ram", i), options.ram_bytes);
      CHECK(WriteFile(Path("disk", i), {}).ok());
      std::filesystem::resize_file(Path("disk", i), kDiskPages * kPageBytes);
      CHECK(DiskImage::Open(Path("disk", i), &disks_[i]).ok());
    }
    options.disk_changes.emplace();
  }

  [[nodiscard]] std::string Path(const std::string& name, PeerId i) const {
    return path() + "/" + name + std::to_string(i);
  }
  Sessions& sessions(PeerId i) { return member[i].plane->sessions(); }

  // Runs one step of a plane's thread.
  void Step(const auto& step) {
    const size_t before = heap_operations;
    step();
    most_ = std::max(most_, heap_operations - before);
  }

  void StepUntil(PeerId i, PlaneEvent::Kind kind) {
    const Nanoseconds deadline = MonotonicNow() + 120 * kSecond;
    while (Count(i, kind) == 0) {
      REQUIRE(Count(i, PlaneEvent::Kind::kTransferFailed) == 0);
      REQUIRE(MonotonicNow() < deadline);
      for (PeerId each = 0; each < 2; ++each) Step([&] { Poll(each); });
      network.DeliverEverything();
    }
  }

  void Open() {
    for (PeerId i = 0; i < 2; ++i) {
      options.source = i == 0;
      options.peer = 1 - i;
      options.ram_path = Path("ram", i);
      options.inbox_path = Path("inbox", i);
      options.disks = {{Path("disk", i), "", kDiskPages * kPageBytes}};
      if (i == 1) options.grant = Opened(member[0], 0);
      Step([&] { sessions(i).Open(options); });
      StepUntil(i, PlaneEvent::Kind::kTransferOpened);
    }
    sessions(0).Of(kSession).Attach(kSession, Opened(member[1], 0), Opened(member[1], 1));
  }

  // Makes a member's last epoch, the first one, old: later ones have written all over the disk.
  void Age(PeerId i) {
    EpochHistory& history = member[i].plane->stream().History();
    history.Begin({kRamPages, kRamPages + kDiskPages});
    for (uint64_t epoch = 1; epoch <= kDiskChunks + 1; ++epoch) {
      if (epoch > 1) history.Written(kRamPages + (epoch - 2) * kSetChunkPages, epoch);
      EpochHeader header{};
      header.branch = 1;
      header.number = epoch;
      history.Complete(header, 0);
      Step([&] { Poll(i); });
    }
  }

  // QEMU's dirty log on the source has these pages.
  void Collect(const PageSet& written) {
    std::vector<std::byte> log;
    written.AppendTo(&log, SetFormat::kRuns);
    CHECK(WriteFile(Path("dirty", 0), log).ok());
    Step([&] { sessions(0).Collected(kSession, Path("dirty", 0)); });
  }

  // `writer` has changed the page. One round must repair it, in bounded steps.
  void CheckRound(RoundPages pages, PeerId writer) {
    CHECK(disks_[writer].Write(kLastChange, std::vector(kPageBytes, std::byte{1})).ok());
    Step([&] { sessions(0).Of(kSession).Round(kSession, 1, pages, false); });
    StepUntil(0, PlaneEvent::Kind::kTransferRound);
    std::array<std::byte, kPageBytes> page{};
    CHECK(disks_[1].Read(kLastChange, page).ok());
    CHECK(page[0] == std::byte{writer == 0});
    for (PeerId i = 0; i < 2; ++i) {
      Step([&] { sessions(i).Of(kSession).Close(kSession); });
      Step([&] { sessions(i).Forget(kMaxMembers); });
    }
    std::printf("# the largest step has %zu heap operations\n", most_);
    CHECK(most_ <= kStepOperationsMost);
  }

  TransferOptions options;

 private:
  std::array<DiskImage, 2> disks_;
  size_t most_ = 0;
};

// As TransferOptions::disk_changes: the first extent of each chunk, or the whole disk.
std::vector<std::byte> Extents(bool scattered) {
  constexpr uint32_t kChunkExtents = kSetChunkPages / kExtentPages;
  std::vector<uint32_t> runs;
  for (uint32_t chunk = 0; scattered && chunk < kDiskChunks; ++chunk)
    runs.insert(runs.end(), {chunk * kChunkExtents, 1});
  if (!scattered) runs = {0, kDiskChunks * kChunkExtents};
  const auto bytes = std::as_bytes(std::span(runs));
  return {bytes.begin(), bytes.end()};
}

TEST(a_source_takes_old_disk_generations_in_bounded_steps) {
  for (const bool scattered : {true, false}) {
    Resync resync;
    resync.Open();
    const std::vector<std::byte> extents = Extents(scattered);
    resync.Step([&] { resync.sessions(0).Of(kSession).LimitDisks(kSession, extents); });
    resync.CheckRound(RoundPages::kResident, 0);
  }
}

TEST(a_target_takes_old_disk_generations_in_bounded_steps) {
  Resync resync;
  resync.options.disk_changes = Extents(true);
  resync.Open();
  resync.sessions(0).Of(kSession).LimitDisks(kSession, {});
  resync.CheckRound(RoundPages::kResident, 1);
}

TEST(a_round_waits_for_a_large_dirty_log_that_is_taken_in_bounded_steps) {
  for (const bool scattered : {true, false}) {
    Resync resync;
    resync.Open();
    PageSet written(kRamPages + kDiskPages);
    for (size_t page = 0; page < kDiskPages; page += kSetChunkPages)
      written.SetRun({kRamPages + page, scattered ? 1 : kSetChunkPages});
    resync.Collect(written);
    resync.CheckRound(RoundPages::kPending, 0);
  }
}

TEST(changes_since_an_old_epoch_are_found_in_bounded_steps) {
  for (PeerId writer = 0; writer < 2; ++writer) {
    Resync resync;
    resync.options.based = true;
    resync.options.disk_changes.reset();
    for (PeerId i = 0; i < 2; ++i) resync.Age(i);
    // Only the writer has changes since its epoch.
    const auto rebase = [&](PeerId i) {
      resync.Step([&] { resync.sessions(i).Rebase(1 - i, i == writer ? 1 : kDiskChunks + 1); });
    };
    rebase(1);
    resync.Open();
    rebase(0);
    resync.CheckRound(RoundPages::kSinceBase, writer);
  }
}

TEST(the_digests_of_a_large_round_get_their_memory_on_another_thread) {
  constexpr size_t kPages = 2 * kLargeRoundPages;
  Resync resync(kPages);
  resync.Open();
  SessionLane& source = resync.sessions(0).Of(kSession);
  source.Round(kSession, 1, RoundPages::kResident, false);
  resync.StepUntil(0, PlaneEvent::Kind::kTransferRound);
  resync.member[0].plane->events().clear();
  PageSet written(kPages + kDiskPages);
  written.SetRun({0, kPages});
  resync.Collect(written);
  largest_block_bytes = 0;
  source.Round(kSession, 2, RoundPages::kPending, false);
  CHECK(largest_block_bytes < kPages * sizeof(Digest));
  resync.StepUntil(0, PlaneEvent::Kind::kTransferRound);
  for (const PlaneEvent& event : resync.member[0].plane->events()) {
    if (event.kind == PlaneEvent::Kind::kTransferRound) CHECK(event.numbers[0] == kPages);
  }
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
