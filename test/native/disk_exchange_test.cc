// Disks of two replicas are made equal, over the simulated network.
#include "plane/transfer/disk_exchange.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstring>
#include <memory>
#include <random>
#include <string>
#include <vector>

#include "check.h"
#include "sim/native/sim_fabric.h"

namespace {

using falcon::DiskImage;
using falcon::DiskSession;
using falcon::DiskSource;
using falcon::DiskTarget;
using falcon::kPageBytes;
using falcon::kWindowPages;
using falcon::PageSet;

constexpr size_t kRamPages = 128;
// One of several windows, the last of them not whole, and a small one.
const std::vector<size_t> kDiskPages = {3 * kWindowPages + 64, 64};

struct Pair {
  explicit Pair(std::vector<size_t> sizes = kDiskPages) : disk_pages(std::move(sizes)) {
    char name[] = "/dev/shm/falcon-disks-XXXXXX";
    CHECK(mkdtemp(name) != nullptr);
    directory = name;
    for (const char* side : {"source", "target"}) {
      for (size_t disk = 0; disk < disk_pages.size(); ++disk) {
        const std::string path = Path(side, disk);
        const int fd = open(path.c_str(), O_RDWR | O_CREAT, 0600);
        CHECK(fd >= 0);
        CHECK(ftruncate(fd, static_cast<off_t>(disk_pages[disk] * kPageBytes)) == 0);
        close(fd);
        CHECK(DiskImage::Open(path, &(side[0] == 's' ? sources : targets)[disk]).ok());
        used.push_back(path);
      }
    }
    for (falcon::PeerId member : {0, 1}) {
      fabrics[member] = network.MakeFabric(member);
      CHECK(fabrics[member]->AddRegion(0, 4096).ok());
    }
    CHECK(fabrics[0]->Connect(1, 1, fabrics[1]->Descriptor()).ok());
    CHECK(fabrics[1]->Connect(0, 1, fabrics[0]->Descriptor()).ok());
    std::string grants[2];
    for (falcon::PeerId member : {0, 1}) {
      const std::string path = directory + "/inbox" + std::to_string(member);
      CHECK(inboxes[member].Make(path, 12 << 20).ok());
      CHECK(fabrics[member]
                ->Expose(1, static_cast<falcon::PeerId>(1 - member), inboxes[member].exposed(),
                         &grants[member])
                .ok());
    }
    CHECK(fabrics[0]->Attach(1, 1, grants[1]).ok());
    CHECK(fabrics[1]->Attach(0, 1, grants[0]).ok());
    for (falcon::PeerId member : {0, 1}) {
      const auto peer = static_cast<falcon::PeerId>(1 - member);
      writers[member] = std::make_unique<falcon::InboxWriter>(fabrics[member].get(), peer, 1);
    }
    for (const size_t pages : disk_pages) {
      changed.emplace_back(pages);
      target_changed.emplace_back(pages);
    }
  }
  ~Pair() {
    source.reset();
    target.reset();
    for (auto& inbox : inboxes) inbox.Remove();
    for (const std::string& path : used) unlink(path.c_str());
    rmdir(directory.c_str());
  }
  Pair(const Pair&) = delete;
  Pair& operator=(const Pair&) = delete;

  [[nodiscard]] std::string Path(const std::string& side, size_t disk) const {
    return directory + "/" + side + std::to_string(disk);
  }

  void Write(std::vector<DiskImage>& side, size_t disk, size_t page, int what) {
    const std::vector<std::byte> bytes(kPageBytes, static_cast<std::byte>(what));
    CHECK(side[disk].Write(page, bytes).ok());
    (&side == &sources ? changed : target_changed)[disk].Set(page);
  }

  [[nodiscard]] bool Equal() const {
    for (size_t disk = 0; disk < disk_pages.size(); ++disk) {
      std::vector<std::byte> ours(disk_pages[disk] * kPageBytes), theirs(ours.size());
      CHECK(sources[disk].Read(0, ours).ok());
      CHECK(targets[disk].Read(0, theirs).ok());
      if (ours != theirs) return false;
    }
    return true;
  }

  [[nodiscard]] falcon::TransferOptions WithJournal(const std::string& path) const {
    falcon::TransferOptions options;
    options.disks = Places("target", true);
    options.journal_path = path;
    return options;
  }

  [[nodiscard]] std::vector<falcon::DiskPlace> Places(const std::string& side, bool keep) const {
    std::vector<falcon::DiskPlace> places;
    for (size_t disk = 0; disk < disk_pages.size(); ++disk)
      places.push_back(
          {Path(side, disk), keep ? Path("beside", disk) : "", disk_pages[disk] * kPageBytes});
    return places;
  }

  // As QEMU tells of them: behind `kRamPages` of memory.
  [[nodiscard]] PageSet Guest(const std::vector<PageSet>& disks) const {
    PageSet guest(kRamPages + disk_pages[0] + disk_pages[1]);
    size_t first = kRamPages;
    for (const PageSet& disk : disks) {
      for (size_t page = disk.Next(0); page < disk.pages(); page = disk.Next(page + 1))
        guest.Set(first + page);
      first += disk.pages();
    }
    return guest;
  }

  falcon::Status Open(bool keep) {
    source = std::make_unique<DiskSource>(
        DiskSession{7, &aside, &inboxes[0], writers[0].get(), key}, Places("source", false));
    target = std::make_unique<DiskTarget>(
        DiskSession{7, &aside, &inboxes[1], writers[1].get(), key}, Places("target", keep));
    target->Since(std::make_shared<PageSet>(Guest(target_changed)), kRamPages);
    if (falcon::Status s = source->Open(); !s.ok()) return s;
    return target->Open();
  }

  // The first error of either side.
  falcon::Status Sweep(falcon::RoundPages which = falcon::RoundPages::kPending) {
    source->Changed(Guest(changed), kRamPages);
    source->Begin(which, nullptr, kRamPages, false);
    while (source->running()) {
      int done = 0;
      if (falcon::Status s = source->Step(1 << 20, &done); !s.ok()) return s;
      if (falcon::Status s = target->Step(1 << 20, &done); !s.ok()) return s;
      ++steps;
      network.DeliverEverything();
      for (auto& fabric : fabrics) fabric->Poll();
    }
    return falcon::Ok();
  }

  [[nodiscard]] falcon::RoundFigures Figures() const {
    falcon::RoundFigures figures;
    source->AddFigures(&figures);
    return figures;
  }

  void Apply() const {
    for (bool done = false; !done;) CHECK(target->Apply(0, &done).ok());
  }

  std::vector<size_t> disk_pages;
  size_t steps = 0;  // each moves what both sides have posted
  std::string directory;
  std::vector<std::string> used;
  std::vector<DiskImage> sources{disk_pages.size()}, targets{disk_pages.size()};
  std::vector<PageSet> changed, target_changed;
  falcon::SimNetwork network{{.lazy_completions = true}};
  std::unique_ptr<falcon::Fabric> fabrics[2];
  falcon::Inbox inboxes[2];
  falcon::Aside aside{false};
  falcon::DigestKey key = falcon::MakeDigestKey();
  std::unique_ptr<falcon::InboxWriter> writers[2];
  std::unique_ptr<DiskSource> source;
  std::unique_ptr<DiskTarget> target;
};

TEST(what_differs_goes_over_and_nothing_else) {
  Pair pair;
  for (const size_t page : {size_t{0}, kWindowPages - 1, 3 * kWindowPages + 63}) {
    pair.Write(pair.sources, 0, page, 5);
    pair.Write(pair.targets, 0, page, 5);
  }
  pair.Write(pair.sources, 0, 7, 1);
  pair.Write(pair.sources, 0, 2 * kWindowPages, 2);
  pair.Write(pair.targets, 0, kWindowPages + 3, 3);
  pair.Write(pair.targets, 1, 60, 4);
  REQUIRE(pair.Open(false).ok());
  REQUIRE(pair.Sweep().ok());
  CHECK(pair.Equal());
  CHECK(pair.Figures().pages == 7);
  CHECK(pair.Figures().equal == 3);
}

TEST(a_batch_of_windows_takes_one_round_trip) {
  constexpr size_t kWindows = 40;
  Pair pair({kWindows * kWindowPages, 64});
  for (size_t window = 0; window < kWindows; ++window) {
    pair.Write(pair.sources, 0, window * kWindowPages + window, 1);
    pair.Write(pair.targets, 0, window * kWindowPages + (window % 3 == 0 ? window : 500), 1);
  }
  REQUIRE(pair.Open(true).ok());
  REQUIRE(pair.Sweep().ok());
  CHECK(pair.Figures().equal == 14);
  CHECK(pair.Figures().sent == 2 * (kWindows - 14));
  CHECK(pair.source->progress()[0] == kWindows * kWindowPages);
  pair.Apply();
  CHECK(pair.Equal());
  CHECK(pair.steps < kWindows);
}

TEST(pages_that_fill_several_turns_all_arrive) {
  Pair pair({20 * kWindowPages, 64});
  std::vector<std::byte> noise(kWindowPages * kPageBytes);
  std::mt19937 random(1);
  for (std::byte& one : noise) one = static_cast<std::byte>(random());
  for (size_t window = 0; window < 20; window += 3) {
    noise[0] = static_cast<std::byte>(window);
    REQUIRE(pair.sources[0].Write(window * kWindowPages, noise).ok());
  }
  pair.changed[0].SetAll();
  REQUIRE(pair.Open(false).ok());
  pair.source->Hurry(true);
  pair.target->Hurry(true);
  REQUIRE(pair.Sweep().ok());
  CHECK(pair.Figures().sent == 7 * kWindowPages);
  CHECK(pair.Equal());
}

TEST(a_disk_that_is_kept_changes_when_all_is_there) {
  Pair pair;
  for (size_t page = 0; page < 200; ++page) {
    pair.Write(pair.sources, 0, page * 10, static_cast<int>(page));
    pair.Write(pair.targets, 0, page * 7, static_cast<int>(page));
  }
  REQUIRE(pair.Open(true).ok());
  REQUIRE(pair.Sweep().ok());
  std::vector<std::byte> page(kPageBytes);
  CHECK(pair.targets[0].Read(70, page).ok());
  CHECK(page[0] == std::byte{10});
  // The source's guest goes on meanwhile.
  for (PageSet& changed : pair.changed) changed = PageSet(changed.pages());
  pair.Write(pair.sources, 0, 10, 77);
  pair.Write(pair.sources, 1, 3, 78);
  REQUIRE(pair.Sweep().ok());
  CHECK(pair.Figures().pages == 2);
  CHECK(pair.Figures().sent == 2);
  CHECK(!pair.Equal());
  pair.Apply();
  CHECK(pair.Equal());
}

TEST(holes_on_both_sides_are_not_compared) {
  for (const bool keep : {false, true}) {
    Pair pair({40 * kWindowPages, 64});
    pair.Write(pair.sources, 0, 3 * kWindowPages, 1);
    pair.Write(pair.targets, 0, 20 * kWindowPages, 2);
    pair.target_changed[0] = PageSet(40 * kWindowPages);
    pair.changed[0].SetAll();
    REQUIRE(pair.Open(keep).ok());
    REQUIRE(pair.Sweep().ok());
    CHECK(pair.Figures().pages == 2 * kWindowPages);
    CHECK(pair.Figures().sent == 2);
    // What has been staged is no data of the target's image yet, and must be zeroed too.
    REQUIRE(pair.sources[0].Zero({0, 40 * kWindowPages}).ok());
    REQUIRE(pair.Sweep().ok());
    pair.Apply();
    CHECK(pair.Equal());
  }
}

TEST(staged_pages_go_through_the_journal_only_if_it_has_room) {
  for (const bool room : {true, false}) {
    Pair pair;
    pair.Write(pair.sources, 0, 10, 77);
    REQUIRE(pair.Open(true).ok());
    // procfs has no free blocks.
    const std::string journal = (room ? pair.directory : "/proc") + "/journal";
    pair.target->UseJournal(pair.WithJournal(journal));
    REQUIRE(pair.Sweep().ok());
    CHECK(pair.target->IsAtomic() == room);
    pair.Apply();
    CHECK(pair.Equal());
    CHECK(access(journal.c_str(), F_OK) != 0);
  }
}

TEST(an_image_has_its_room_before_staged_pages_are_applied) {
  Pair pair;
  for (size_t page = 0; page < 64; ++page) pair.Write(pair.sources, 0, page, 77);
  REQUIRE(pair.Open(true).ok());
  REQUIRE(pair.Sweep().ok());
  struct stat image {};
  REQUIRE(stat(pair.Path("target", 0).c_str(), &image) == 0);
  CHECK(static_cast<size_t>(image.st_blocks) * 512 >= 64 * kPageBytes);
  std::vector<std::byte> content(64 * kPageBytes);
  CHECK(pair.targets[0].Read(0, content).ok());
  CHECK(content == std::vector<std::byte>(content.size()));
}

TEST(a_resync_whose_journal_cannot_be_written_is_applied_later) {
  Pair pair;
  pair.Write(pair.sources, 0, 10, 77);
  REQUIRE(pair.Open(true).ok());
  const std::string journal = pair.directory + "/journal";
  pair.target->UseJournal(pair.WithJournal(journal));
  REQUIRE(pair.Sweep().ok());
  REQUIRE(mkdir(journal.c_str(), 0700) == 0);
  bool done = false;
  CHECK(pair.target->Apply(0, &done).ok());
  CHECK((!done && pair.target->stalled()));
  CHECK(pair.target->retried_error().detail().find(journal) != std::string::npos);
  REQUIRE(rmdir(journal.c_str()) == 0);
  CHECK(pair.target->Apply(falcon::kSecond, &done).ok());
  CHECK((done && !pair.target->stalled()));
  CHECK(pair.Equal());
}

TEST(a_disk_that_cannot_be_read_ends_the_sweep) {
  Pair pair;
  pair.Write(pair.sources, 0, kWindowPages + 1, 1);
  REQUIRE(pair.Open(true).ok());
  CHECK(truncate(pair.Path("source", 0).c_str(), 4096) == 0);
  CHECK(std::string(pair.Sweep().code()) == "DISK_FAILED");
  CHECK(access(pair.Path("beside", 0).c_str(), F_OK) == 0);
  pair.target.reset();
  CHECK(access(pair.Path("beside", 0).c_str(), F_OK) != 0);
  CHECK(std::string(pair.Open(false).code()) == "DISK_FAILED");
}

TEST(without_a_common_point_all_that_is_used_is_compared) {
  Pair pair;
  pair.Write(pair.sources, 0, 9, 1);
  pair.Write(pair.sources, 0, kWindowPages + 9, 2);
  for (size_t page = 0; page < 64; ++page) pair.Write(pair.targets, 0, 64 + page, 3);
  pair.Write(pair.targets, 1, 5, 3);
  for (PageSet& changed : pair.changed) changed = PageSet(changed.pages());
  REQUIRE(pair.Open(false).ok());
  REQUIRE(pair.Sweep(falcon::RoundPages::kResident).ok());
  CHECK(pair.Equal());
  CHECK(pair.Figures().pages == 2 + 64 + 1);
  // What is zero over there takes no room here.
  PageSet used;
  REQUIRE(pair.targets[0].UsedPages(&used).ok());
  CHECK(used.Next(64) >= 128);
}

TEST(an_image_of_another_kind_is_refused) {
  DiskImage image;
  CHECK(!DiskImage::Open("/dev/null", &image).ok());
  CHECK(!DiskImage::Open("/nowhere", &image).ok());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
