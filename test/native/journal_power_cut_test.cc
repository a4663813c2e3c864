// A power cut before each write and fsync of a journal, also after one of them has failed.
#include <sys/syscall.h>

#include <array>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <optional>
#include <utility>

#include "check.h"
#include "os/crc32c.h"
#include "os/random.h"
#include "pages/disk_journal.h"

namespace {

namespace fs = std::filesystem;
using falcon::kPageBytes;

constexpr size_t kPages = 8;
constexpr int kBatches = 24;

using Page = std::vector<std::byte>;
using Pages = std::map<size_t, Page>;
using Image = std::array<std::byte, kPages>;  // the byte that fills each page

// Each write that no fsync has covered may be on the disk or not.
struct File {
  Pages durable;
  std::vector<std::pair<size_t, Page>> unforced;
};

struct Host {
  explicit Host(uint64_t seed) : random(seed) {}

  Pages AfterPowerCut(const File& file) {
    Pages pages = file.durable;
    for (const auto& [number, page] : file.unforced) {
      if (random.Chance(1, 2)) pages[number] = page;
    }
    return pages;
  }

  Image Recover() {
    Image image{};
    for (const auto& [number, page] : AfterPowerCut(files["image"])) image[number] = page[0];
    const Pages log = AfterPowerCut(files["journal"]);
    std::optional<uint64_t> lap;
    for (size_t at = 0; log.contains(at);) {
      std::array<uint64_t, kPageBytes / 8> words{};
      std::memcpy(words.data(), log.at(at).data(), kPageBytes);
      const size_t count = words[1] >> 32;
      if (std::memcmp(words.data(), "FLJ3", 4) != 0) break;
      if (std::exchange(lap, words[count + 4]).value_or(words[count + 4]) != words[count + 4])
        break;
      uint32_t crc = falcon::Crc32c(std::span(log.at(at)).subspan(8));
      Image next = image;
      for (size_t i = 0; i < count && log.contains(at + 1 + i); ++i) {
        crc = falcon::Crc32c(log.at(at + 1 + i), crc);
        next[words[3 + i]] = log.at(at + 1 + i)[0];
      }
      if (crc != words[0] >> 32) break;
      image = next;
      at += 1 + count;
    }
    return image;
  }

  void CheckPowerCut() {
    const Image image = Recover();
    const Image& before = states[journal.durable()];
    const Image& after = states.back();
    if (atomic) CHECK((image == before || image == after));
    for (size_t page = 0; page < kPages; ++page)
      CHECK((image[page] == before[page] || image[page] == after[page]));
  }

  // Returns the file, or null if the call fails.
  File* Call(int fd, bool is_fsync) {
    for (int cut = 0; cut < 4; ++cut) CheckPowerCut();
    File& file = files[fs::read_symlink("/proc/self/fd/" + std::to_string(fd)).filename()];
    if (!random.Chance(1, 25)) return &file;
    // Linux takes the pages of a failed fsync for written.
    if (is_fsync) file = {AfterPowerCut(file), {}};
    errno = EIO;
    return nullptr;
  }

  falcon::Random random;
  falcon::DiskJournal journal;
  std::map<std::string, File> files;
  std::vector<Image> states{Image{}};  // after each batch, up to the one that is being written
  bool atomic = true;
};

Host* host = nullptr;

}  // namespace

// These replace the C library's in this program.
extern "C" ssize_t pwrite(int fd, const void* bytes, size_t count, off_t at) {
  File* file = host->Call(fd, false);
  if (file == nullptr) return -1;
  const ssize_t written = syscall(SYS_pwrite64, fd, bytes, count, at);
  for (size_t done = 0; done < count; done += kPageBytes) {
    Page page(kPageBytes);
    CHECK(pread(fd, page.data(), kPageBytes, at + static_cast<off_t>(done)) > 0);
    file->unforced.emplace_back((static_cast<size_t>(at) + done) / kPageBytes, page);
  }
  return written;
}

extern "C" int fdatasync(int fd) {
  File* file = host->Call(fd, true);
  if (file == nullptr) return -1;
  for (const auto& [number, page] : std::exchange(file->unforced, {})) file->durable[number] = page;
  return 0;
}

TEST(a_power_cut_keeps_every_durable_batch_and_tears_no_atomic_one) {
  for (uint64_t seed = 0; seed < 60; ++seed) {
    std::string root = fs::temp_directory_path() / "falcon-journal-XXXXXX";
    REQUIRE(mkdtemp(root.data()) != nullptr);
    std::ofstream(root + "/image") << std::string(kPages * kPageBytes, 0);
    Host one(seed);
    host = &one;
    REQUIRE(one.journal.Open(root + "/journal", {{root + "/image", kPages * kPageBytes}}).ok());
    for (int number = 1; number <= kBatches; ++number) {
      falcon::DiskBatch batch;
      Image image = one.states.back();
      const uint64_t first = one.random.Below(kPages);
      for (uint64_t left = 1 + one.random.Below(3); left > 0; --left) {
        batch.pages.push_back((first + 3 * left) % kPages);
        image[batch.pages.back()] = static_cast<std::byte>(number);
      }
      batch.contents.assign(batch.pages.size() * kPageBytes, static_cast<std::byte>(number));
      one.atomic = batch.atomic = one.random.Chance(5, 6);
      one.states.push_back(image);
      while (!one.journal.Commit(batch).ok()) {
      }
      REQUIRE(std::cmp_equal(one.journal.durable(), number));
      for (const bool settles = one.random.Chance(1, 5); settles && !one.journal.Settle().ok();) {
      }
    }
    while (!one.journal.Close().ok()) {
    }
    CHECK(one.files["journal"].durable[0][0] == std::byte{0});
    one.CheckPowerCut();
    fs::remove_all(root);
  }
}

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
