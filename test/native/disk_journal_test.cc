// The order of the journal's writes and fsyncs, and a failure of each. Recovery
// from what they leave is in test/unit/disk-journal.test.ts; both use the
// records of test/golden/disk-journal-laps.hex.
#include "pages/disk_journal.h"

#include <fcntl.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include <csignal>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <utility>

#include "check.h"
#include "plane/stream/standby_disks.h"

namespace {

namespace fs = std::filesystem;
using falcon::DiskBatch;
using falcon::DiskJournal;
using falcon::kPageBytes;

constexpr size_t kDiskBytes = 256 * kPageBytes;

std::vector<std::string> calls;
size_t failing_call = 0;  // from 1
bool write_back_fails = false;

bool Fails(const std::string& what, int fd) {
  const fs::path file = fs::read_symlink("/proc/self/fd/" + std::to_string(fd));
  calls.push_back(what + " " + file.filename().string());
  errno = EIO;
  return calls.size() == failing_call;
}

std::string Content(const std::string& path) {
  std::ostringstream text;
  text << std::ifstream(path).rdbuf();
  return text.str();
}

DiskBatch GoldenBatch() {
  DiskBatch batch{{256, 3, 255, 2}, {}, {}};
  for (uint8_t fill = 1; fill <= 4; ++fill)
    batch.contents.resize(fill * kPageBytes, std::byte{fill});
  return batch;
}

std::string GoldenHead(int number) {
  std::istringstream lines(Content("test/golden/disk-journal-laps.hex"));
  std::string text;
  for (int line = 0; line <= number; ++line) std::getline(lines, text);
  std::string head(kPageBytes, 0);
  for (size_t at = 0; at < text.size(); at += 2)
    head[at / 2] = static_cast<char>(std::stoi(text.substr(at, 2), nullptr, 16));
  return head;
}

std::string GoldenRecord() {
  std::string record = GoldenHead(1);
  for (char fill = 1; fill <= 4; ++fill) record.append(kPageBytes, fill);
  return record;
}

std::string ImagesBefore() { return std::string(2 * kDiskBytes, '\0'); }

std::string ImagesAfter() {
  std::string images = ImagesBefore();
  char fill = 0;
  for (const uint64_t page : GoldenBatch().pages)
    images.replace(page * kPageBytes, kPageBytes, kPageBytes, ++fill);
  return images;
}

struct Host {
  explicit Host(const fs::path& parent = fs::temp_directory_path())
      : root(parent / "falcon-journal-XXXXXX") {
    CHECK(mkdtemp(root.data()) != nullptr);
    for (const char* name : {"/a", "/b"}) std::ofstream(root + name) << std::string(kDiskBytes, 0);
    calls.clear();
    failing_call = 0;
  }
  ~Host() { fs::remove_all(root); }

  falcon::Status Open(size_t bytes = kDiskBytes) {
    return journal.Open(root + "/journal", {{root + "/a", bytes}, {root + "/b", bytes}});
  }
  std::string images() const { return Content(root + "/a") + Content(root + "/b"); }
  bool has_record() const { return Content(root + "/journal").starts_with("FLJ3"); }

  std::string root;
  DiskJournal journal{7};
};

bool IsDiskFailure(const falcon::Status& status) {
  return std::string(status.code()) == "DISK_FAILED";
}

const std::vector<std::string> kCommitCalls = {
    "write journal", "write journal", "fsync journal", "write a",       "write a",
    "write b",       "fsync a",       "fsync b",       "write journal", "fsync journal"};
// Settling begins behind so many.
constexpr size_t kBatchCalls = 6;
// The first so many make the record durable.
constexpr size_t kRecordCalls = 3;

}  // namespace

// These replace the C library's in this program.
extern "C" ssize_t pwrite(int fd, const void* bytes, size_t count, off_t at) {
  return Fails("write", fd) ? -1 : syscall(SYS_pwrite64, fd, bytes, count, at);
}
extern "C" int fdatasync(int fd) { return Fails("fsync", fd) ? -1 : 0; }
extern "C" int sync_file_range(int /*fd*/, off64_t /*at*/, off64_t /*count*/, unsigned flags) {
  errno = EIO;
  return write_back_fails && (flags & SYNC_FILE_RANGE_WAIT_BEFORE) != 0 ? -1 : 0;
}

std::vector<std::byte> PageOf(int fill) { return {kPageBytes, static_cast<std::byte>(fill)}; }

TEST(each_step_is_durable_before_the_next_begins) {
  Host host;
  REQUIRE(host.Open().ok());
  CHECK(host.journal.Commit(GoldenBatch()).ok());
  CHECK(host.journal.Commit({}).ok());
  CHECK(calls.size() == kBatchCalls);
  CHECK(Content(host.root + "/journal") == GoldenRecord());
  CHECK(host.journal.Close().ok());
  CHECK(calls == kCommitCalls);
  CHECK(host.images() == ImagesAfter());
  CHECK(!host.has_record());
}

TEST(a_range_is_durable_in_the_record_before_it_is_zeroed) {
  const DiskBatch batch{{255}, std::vector(kPageBytes, std::byte{9}), {{250, 10}}};
  for (const bool cut : {true, false}) {
    Host host;
    REQUIRE(host.Open().ok());
    REQUIRE(host.journal.Commit(GoldenBatch()).ok());
    failing_call = cut ? calls.size() + kRecordCalls : 0;
    CHECK(host.journal.Commit(batch).ok() != cut);
    std::string images = ImagesAfter();
    if (!cut)
      images.replace(255 * kPageBytes, 2 * kPageBytes,
                     std::string(kPageBytes, 9) + std::string(kPageBytes, 0));
    CHECK(host.images() == images);
    CHECK(Content(host.root + "/journal") ==
          GoldenRecord() + GoldenHead(2) + std::string(kPageBytes, 9));
  }
}

TEST(scattered_pages_replace_cached_ones_also_after_a_failed_write) {
  constexpr size_t kPages = 2048;
  Host host;
  std::string image(kPages * kPageBytes, 'x');
  for (const char* name : {"/a", "/b"}) std::ofstream(host.root + name) << image;
  // Two full sets for direct writes, with a long run among them.
  DiskBatch batch;
  for (size_t page = kPages; page-- > 0;) {
    if (page % 4 != 0 && (page < 102 || page > 126) && (page > 24 || page % 4 != 2)) continue;
    const auto fill = static_cast<char>(page / 4);
    batch.pages.push_back(page);
    batch.contents.resize(batch.contents.size() + kPageBytes, static_cast<std::byte>(fill));
    image.replace(page * kPageBytes, kPageBytes, kPageBytes, fill);
  }
  REQUIRE(batch.pages.size() == 2 * falcon::kDirectWritePages + 25);
  REQUIRE(host.Open(image.size()).ok());
  rlimit usual{};
  getrlimit(RLIMIT_FSIZE, &usual);
  const rlimit lower{image.size() * 3 / 4, usual.rlim_max};
  std::ignore = signal(SIGXFSZ, SIG_IGN);
  setrlimit(RLIMIT_FSIZE, &lower);
  const falcon::Status failed = host.journal.Commit(batch);
  setrlimit(RLIMIT_FSIZE, &usual);
  CHECK(IsDiskFailure(failed));
  CHECK(Content(host.root + "/a") != image);
  CHECK(host.journal.Commit(batch).ok());
  CHECK(Content(host.root + "/a") == image);
}

TEST(short_runs_are_written_whole_also_across_two_direct_writes) {
  constexpr size_t kPages = 2048;
  Host host;
  std::string image(kPages * kPageBytes, 'x');
  for (const char* name : {"/a", "/b"}) std::ofstream(host.root + name) << image;
  DiskBatch batch;
  for (size_t run = 0; run < 100; ++run) {
    for (size_t page = 16 * run; page <= 16 * run + run % 15; ++page) {
      batch.pages.push_back(page);
      batch.contents.resize(batch.contents.size() + kPageBytes, static_cast<std::byte>(page % 251));
      image.replace(page * kPageBytes, kPageBytes, kPageBytes, static_cast<char>(page % 251));
    }
  }
  REQUIRE(batch.pages[falcon::kDirectWritePages] == batch.pages[falcon::kDirectWritePages - 1] + 1);
  REQUIRE(host.Open(image.size()).ok());
  CHECK(host.journal.Commit(batch).ok());
  CHECK(Content(host.root + "/a") == image);
  falcon::DiskImage opened;
  REQUIRE(falcon::DiskImage::Open(host.root + "/a", &opened).ok());
  const size_t rest = batch.pages.size() % falcon::kDirectWritePages;
  CHECK(
      std::cmp_equal(std::ranges::count(calls, "write a"), opened.writes_directly() ? rest : 100));
}

TEST(a_short_run_is_one_write_on_a_file_system_without_direct_writes) {
  constexpr size_t kPages = 1024;
  Host host("/dev/shm");
  for (const char* name : {"/a", "/b"}) fs::resize_file(host.root + name, kPages * kPageBytes);
  DiskBatch batch;
  for (size_t page = 0; page < kPages; page += 4)
    batch.pages.insert(batch.pages.end(), {page, page + 1});
  batch.contents.resize(batch.pages.size() * kPageBytes, std::byte{1});
  REQUIRE(host.Open(kPages * kPageBytes).ok());
  CHECK(host.journal.Commit(batch).ok());
  CHECK(std::ranges::count(calls, "write a") == kPages / 4);
}

TEST(epochs_of_one_batch_take_effect_in_their_order) {
  Host host;
  falcon::Aside aside{false};
  falcon::TransferOptions session;
  session.disks = {{host.root + "/a", "", kDiskBytes}, {host.root + "/b", "", kDiskBytes}};
  session.journal_path = host.root + "/journal";
  falcon::StandbyDisks disks(session, 100, &aside);
  for (const uint64_t page : {9, 10, 11, 12}) disks.Write(page, PageOf(1).data(), 1);
  disks.Zero(std::vector<falcon::PageRun>{{10, 2}}, 1);
  disks.Write(11, PageOf(2).data(), 1);
  while (!disks.closed()) REQUIRE(disks.Poll(true, true, 1).ok());
  const std::string images = host.images();
  const auto at = [&](size_t page) { return images[page * kPageBytes]; };
  CHECK(at(9) == 1);
  CHECK(at(10) == 0);
  CHECK(at(11) == 2);
  CHECK(at(12) == 1);
}

TEST(a_failure_at_any_step_leaves_a_batch_boundary_or_the_record) {
  size_t torn = 0;
  for (size_t step = 1; step <= kCommitCalls.size(); ++step) {
    Host host;
    REQUIRE(host.Open().ok());
    failing_call = step;
    const bool closing = step > kBatchCalls;
    CHECK(IsDiskFailure(host.journal.Commit(GoldenBatch())) != closing);
    CHECK(host.journal.durable() == (step > kRecordCalls ? 1 : 0));
    if (closing) CHECK(IsDiskFailure(host.journal.Close()));
    CHECK(calls.size() == step);
    if (host.images() == ImagesBefore() || host.images() == ImagesAfter()) continue;
    ++torn;
    CHECK(host.has_record());
  }
  CHECK(torn == 2);
}

falcon::StandbyDisks StandbyWithEpoch(const Host& host, falcon::Aside* aside, uint64_t epoch) {
  falcon::TransferOptions session;
  session.disks = {{host.root + "/a", "", kDiskBytes}, {host.root + "/b", "", kDiskBytes}};
  session.journal_path = host.root + "/journal";
  falcon::StandbyDisks disks(session, 100, aside);
  disks.Expect(GoldenBatch().pages.size(), 1);
  if (epoch != 0) disks.Flush(epoch);
  int fill = 0;
  for (const uint64_t page : GoldenBatch().pages) disks.Write(page, PageOf(++fill).data(), 1);
  return disks;
}

TEST(a_standby_survives_a_failure_at_any_step_and_writes_again_before_it_fsyncs_again) {
  for (size_t step = 1; step <= kCommitCalls.size(); ++step) {
    Host host;
    falcon::Aside aside{false};
    falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 5);
    failing_call = step;
    CHECK(disks.Poll(true, true, 1).ok());
    CHECK(IsDiskFailure(disks.Poll(true, true, 1)));
    CHECK((disks.failing() && !disks.closed()));
    CHECK(disks.first_volatile() == (step > kRecordCalls ? 0 : 5));
    CHECK(disks.Poll(true, true, falcon::kSecond).ok());
    CHECK((!disks.failing() && disks.closed()));
    CHECK(disks.first_volatile() == 0);
    CHECK(host.images() == ImagesAfter());
    CHECK(!host.has_record());
    // The record, the images or the invalidation, each from its beginning.
    const size_t invalidation = kCommitCalls.size() - 2;
    const size_t from = step > invalidation ? invalidation : step > kRecordCalls ? kRecordCalls : 0;
    const size_t again = step + (from == 0 ? 2 : 0);  // a failed record is invalidated first
    CHECK(
        std::ranges::equal(std::span(calls).subspan(again), std::span(kCommitCalls).subspan(from)));
  }
}

TEST(a_flush_waits_for_the_pages_of_earlier_epochs) {
  for (const bool writing : {false, true}) {
    Host host;
    falcon::Aside aside{false};
    falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 0);
    failing_call = kRecordCalls;
    if (writing) CHECK(disks.Poll(false, true, 1).ok());
    CHECK(disks.first_volatile() == 0);
    disks.Flush(7);
    disks.Flush(8);
    while (!disks.failing()) static_cast<void>(disks.Poll(false, true, 1));
    CHECK(disks.first_volatile() == 7);
    CHECK(disks.Poll(false, true, falcon::kSecond).ok());
    disks.Flush(9);
    CHECK(disks.first_volatile() == 0);
  }
}

TEST(a_batch_without_a_flush_is_written_once_and_no_older_record_can_undo_it) {
  Host host;
  falcon::Aside aside{false};
  falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 5);
  const auto write_batch = [&](uint64_t flushing_epoch) {
    calls.clear();
    disks.Write(3, PageOf(7).data(), 1);
    if (flushing_epoch != 0) disks.Flush(flushing_epoch);
    CHECK(disks.Poll(false, true, 1).ok());
    return calls;
  };
  using Calls = std::vector<std::string>;
  const Calls journaled{"write journal", "write journal", "fsync journal", "write a"};
  const Calls in_place{"write a", "fsync a"};
  CHECK(disks.Poll(false, true, 1).ok());
  CHECK((write_batch(0) ==
         Calls{"fsync a", "fsync b", "write journal", "fsync journal", "write a", "fsync a"}));
  CHECK(write_batch(0) == in_place);
  CHECK(write_batch(6) == journaled);
  CHECK(write_batch(7) == journaled);
  CHECK(
      (write_batch(0) == Calls{"fsync a", "write journal", "fsync journal", "write a", "fsync a"}));
  CHECK(host.images()[3 * kPageBytes] == 7);
}

TEST(a_failed_write_back_is_noticed_before_the_lap_ends) {
  Host host;
  REQUIRE(host.Open().ok());
  DiskBatch batch = GoldenBatch();
  write_back_fails = true;
  CHECK(host.journal.Commit(batch).ok());
  batch.began = falcon::kSecond / 4;
  CHECK(IsDiskFailure(host.journal.Commit(batch)));
  write_back_fails = false;
  calls.clear();
  CHECK(host.journal.Commit(batch).ok());
  CHECK(std::ranges::count(calls, "write b") == 2);
}

TEST(an_idle_standby_empties_its_journal_once) {
  Host host;
  falcon::Aside aside{false};
  falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 5);
  for (falcon::Nanoseconds seconds = 0; seconds < 10; ++seconds) {
    CHECK(disks.Poll(false, true, 1 + seconds * falcon::kSecond).ok());
    CHECK(host.has_record() == (seconds < 3));
  }
  CHECK(calls == kCommitCalls);
}

TEST(a_flush_waits_until_a_batch_without_a_record_is_in_the_images) {
  const size_t steps = 5;  // two writes and an fsync for the first disk, and one each for the other
  for (size_t step = 1; step <= steps; ++step) {
    Host host;
    falcon::Aside aside{false};
    falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 0);
    failing_call = step;
    CHECK(disks.Poll(false, true, 1).ok());
    disks.Flush(7);
    CHECK(IsDiskFailure(disks.Poll(false, true, 1)));
    CHECK(disks.first_volatile() == 7);
    CHECK(disks.Poll(false, true, falcon::kSecond).ok());
    CHECK(disks.first_volatile() == 0);
    CHECK(calls.size() == step + steps);
    CHECK(host.images() == ImagesAfter());
  }
}

TEST(a_standby_slows_the_guest_to_the_rate_of_its_disks) {
  constexpr falcon::Nanoseconds kPage = 50 * falcon::kMicrosecond;
  Host host;
  falcon::Aside aside{false};
  falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 0);
  const auto start_batch = [&](falcon::Nanoseconds now) {
    for (uint64_t page = 400; !disks.full(); ++page) disks.Write(page, PageOf(1).data(), now);
    CHECK(disks.Poll(false, true, now).ok());
  };
  start_batch(100 * kPage);
  start_batch(200 * kPage);
  // 100 pages are being written, and 75 may be.
  CHECK(disks.Expect(10, 200 * kPage) == 35 * kPage);
  CHECK(disks.Expect(10, 235 * kPage) == 0);
  CHECK(disks.Expect(80, 900 * kPage) == 5 * kPage);
}

TEST(a_standby_backs_off_and_reports_once) {
  Host host;
  falcon::Aside aside{false};
  falcon::StandbyDisks disks = StandbyWithEpoch(host, &aside, 5);
  size_t reports = 0;
  for (falcon::Nanoseconds now = 1; now < 10 * falcon::kSecond; now += falcon::kMillisecond) {
    failing_call = calls.size() + 1;
    if (!disks.Poll(false, true, now).ok()) ++reports;
  }
  CHECK(reports == 1);
  CHECK(calls.size() == 16);  // eight within 1.3 s, then one a second
  CHECK(host.images() == ImagesBefore());
}

TEST(open_replaces_an_old_record_with_a_private_file) {
  Host host;
  std::ofstream(host.root + "/journal") << GoldenRecord();
  REQUIRE(host.Open().ok());
  CHECK(!host.has_record());
  CHECK(fs::status(host.root + "/journal").permissions() == fs::perms{0600});
}

TEST(a_short_image_and_a_page_beyond_the_disks_are_refused) {
  CHECK(IsDiskFailure(Host().Open(2 * kDiskBytes)));
  Host host;
  REQUIRE(host.Open(kDiskBytes / 2).ok());
  CHECK(IsDiskFailure(host.journal.Commit(GoldenBatch())));
  CHECK(calls.empty());
}

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
