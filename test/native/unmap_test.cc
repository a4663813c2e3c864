// No call holds the mmap lock for more than a piece of memory, or at ordinary priority beside
// realtime threads. This program has its own munmap and madvise, which record the calls.
#include "os/unmap.h"

#include <sched.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <thread>

#include "check.h"
#include "fabric/shm_files.h"
#include "os/realtime.h"
#include "pages/guest_memory.h"
#include "pages/sparse_copy.h"
#include "plane/transfer/inbox.h"

namespace {

using namespace falcon;

constexpr size_t kBytes = 4 * kUnmapPieceBytes + 3 * kPageBytes;

struct Calls {
  size_t bytes = 0;
  size_t largest = 0;
  size_t realtime_bytes = 0;
};

thread_local Calls* recorded = nullptr;

bool IsRealtime() { return (sched_getscheduler(0) & ~SCHED_RESET_ON_FORK) == SCHED_RR; }

void Record(size_t bytes) {
  if (recorded == nullptr) return;
  recorded->bytes += bytes;
  recorded->largest = std::max(recorded->largest, bytes);
  if (IsRealtime()) recorded->realtime_bytes += bytes;
}

Calls CallsOf(const std::function<void()>& work) {
  Calls calls;
  recorded = &calls;
  work();
  recorded = nullptr;
  return calls;
}

struct Guest {
  Guest() {
    CHECK(mkdtemp(directory.data()) != nullptr);
    CHECK(GuestMemory::Create(directory + "/ram", kBytes, &memory).ok());
  }
  ~Guest() {
    std::error_code ignored;
    std::filesystem::remove_all(directory, ignored);
  }

  std::string directory = "/dev/shm/falcon-unmap-XXXXXX";
  GuestMemory memory;
};

void ExpectUnmappedInPieces(std::span<std::byte> mapping, const std::function<void()>& close) {
  const Calls calls = CallsOf(close);
  CHECK(calls.bytes == mapping.size());
  CHECK(calls.largest <= kUnmapPieceBytes);
  size_t mapped = 0;
  for (size_t at = 0; at < mapping.size(); at += kPageBytes)
    mapped += msync(mapping.data() + at, kPageBytes, MS_ASYNC) == 0 ? 1 : 0;
  CHECK(mapped == 0);
}

TEST(a_guests_memory_is_unmapped_in_pieces) {
  Guest guest;
  ExpectUnmappedInPieces(guest.memory.all(), [&] { guest.memory.Close(); });
}

TEST(a_peers_memory_is_unmapped_in_pieces) {
  const Guest guest;
  auto lent = std::make_unique<ShmLentFile>();
  REQUIRE(ShmLentFile::Open(guest.memory.path(), guest.memory.all().size(), lent.get()).ok());
  ExpectUnmappedInPieces(lent->bytes(), [&] { lent.reset(); });
}

TEST(an_inbox_is_unmapped_in_pieces) {
  const Guest guest;
  Inbox inbox;
  REQUIRE(inbox.Make(guest.directory + "/inbox", kBytes, false).ok());
  ExpectUnmappedInPieces(inbox.exposed().memory, [&] { inbox.Remove(); });
}

TEST(a_large_vector_is_freed_in_pieces_and_a_small_one_as_usual) {
  auto large = std::make_unique<std::vector<char>>(kBytes);
  const Calls calls = CallsOf([&] { large.reset(); });
  CHECK(calls.bytes == kBytes - kPageBytes);
  CHECK(calls.largest <= kUnmapPieceBytes);
  auto small = std::make_unique<std::vector<char>>(kUnmapPieceBytes);
  CHECK(CallsOf([&] { small.reset(); }).bytes == 0);
}

TEST(the_mmap_lock_is_held_at_realtime_priority_only_beside_realtime_threads) {
  Guest alone;
  CHECK(CallsOf([&] { alone.memory.Close(); }).realtime_bytes == 0);
  bool permitted = false;
  std::thread([&] {
    permitted = MakeRealtime(RealtimePriority::kDataPath);
    CHECK(!PriorityCeiling().raised());
    CHECK(IsRealtime() == permitted);
  }).join();
  if (!permitted) {
    test::SkipReason() = "realtime priority is not permitted here";
    return;
  }

  Guest guest;
  PageSet holes(guest.memory.pages());
  holes.SetRun({0, 3});
  const auto fill = [&] { guest.memory.FillHoles(holes, [] { return true; }); };
  CHECK(CallsOf(fill).realtime_bytes == 3 * kPageBytes);
  auto copy = SparseCopy::Make(guest.memory.pages());
  CHECK(CallsOf([&] { copy.reset(); }).realtime_bytes == kBytes);
  // All but one page, with which the file may go.
  CHECK(CallsOf([&] { guest.memory.Close(); }).realtime_bytes == kBytes);
  CHECK(!IsRealtime());
}

}  // namespace

extern "C" int munmap(void* at, size_t bytes) noexcept {
  Record(bytes);
  return static_cast<int>(syscall(SYS_munmap, at, bytes));
}

extern "C" int madvise(void* at, size_t bytes, int advice) noexcept {
  Record(bytes);
  return static_cast<int>(syscall(SYS_madvise, at, bytes, advice));
}

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
