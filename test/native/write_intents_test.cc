// A write is recorded before it begins, and seldom twice.
#include "pages/write_intents.h"

#include <sys/mman.h>
#include <unistd.h>

#include <string>

#include "check.h"
#include "pages/disk_journal.h"
#include "vm/rings/intent_layout.h"

namespace {

using falcon::kPageBytes;
using falcon::kSecond;
using falcon::WriteIntents;

constexpr size_t kMiB = 1 << 20;
constexpr size_t kMiBPages = kMiB / kPageBytes;

struct File {
  explicit File(size_t bytes = FALCON_INTENT_FILE_BYTES) {
    CHECK(ftruncate(fd.get(), static_cast<off_t>(bytes)) == 0);
  }
  [[nodiscard]] std::string path() const { return "/proc/self/fd/" + std::to_string(fd.get()); }
  [[nodiscard]] falcon::IntentFile intents() const { return {path(), 60 * kSecond}; }
  [[nodiscard]] uint64_t Slot(size_t slot) const {
    uint64_t until = 0;
    CHECK(pread(fd.get(), &until, sizeof until, static_cast<off_t>(slot * sizeof until)) > 0);
    return until;
  }

  falcon::UniqueFd fd{memfd_create("intents", MFD_CLOEXEC)};
};

TEST(a_region_is_recorded_again_only_when_its_time_has_passed) {
  const File file;
  WriteIntents intents;
  REQUIRE(intents.Open(file.intents(), 8 * kMiB).ok());
  for (const int second : {1, 30}) {
    intents.Add({2 * kMiBPages - 1, 2}, second * kSecond);
    REQUIRE(intents.Store().ok());
    CHECK((file.Slot(0) == 0 && file.Slot(1) == 61001 && file.Slot(2) == 61001));
  }
  intents.Add({kMiBPages, 1}, 62 * kSecond);
  REQUIRE(intents.Store().ok());
  CHECK((file.Slot(1) == 122001 && file.Slot(2) == 61001));
}

TEST(a_writer_lowers_no_slot_of_another) {
  const File file;
  WriteIntents first;
  WriteIntents second;
  REQUIRE(first.Open(file.intents(), 8 * kMiB).ok());
  REQUIRE(second.Open(file.intents(), 8 * kMiB).ok());
  first.Add({0, 1}, 9 * kSecond);
  REQUIRE(first.Store().ok());
  second.Add({0, 2 * kMiBPages}, kSecond);
  REQUIRE(second.Store().ok());
  CHECK((file.Slot(0) == 69001 && file.Slot(1) == 61001));
}

TEST(a_void_or_missing_file_stops_no_write_and_stays_void) {
  const File file(100);
  for (const std::string& path : {file.path(), std::string("/nowhere/intents")}) {
    WriteIntents intents;
    REQUIRE(intents.Open({path, kSecond}, 8 * kMiB).ok());
    intents.Add({0, 1}, kSecond);
    CHECK(intents.Store().ok());
  }
  CHECK(lseek(file.fd.get(), 0, SEEK_END) == 0);
}

TEST(the_journal_records_pages_and_ranges_in_the_file_of_their_disk) {
  char directory[] = "/dev/shm/falcon-intents-XXXXXX";
  REQUIRE(mkdtemp(directory) != nullptr);
  const std::string path = std::string(directory) + "/journal";
  const File small(2 * kMiB);
  const File large(16384 * kMiB);
  const File of_small;
  const File of_large;
  falcon::DiskJournal journal;
  CHECK(journal
            .Open(path, {{small.path(), 2 * kMiB, of_small.intents()},
                         {large.path(), 16384 * kMiB, of_large.intents()}})
            .ok());
  falcon::DiskBatch batch;
  batch.pages = {(2 + 9) * kMiBPages};
  batch.contents.resize(kPageBytes);
  batch.zeroed = {{2 * kMiBPages - 1, 2}};
  batch.began = kSecond;
  CHECK(journal.Commit(batch).ok());
  CHECK(journal.Settle().ok());
  CHECK((of_small.Slot(0) == 0 && of_small.Slot(1) == 61001));
  CHECK((of_large.Slot(0) == 61001 && of_large.Slot(1) == 0 && of_large.Slot(4) == 61001));
  unlink(path.c_str());
  rmdir(directory);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
