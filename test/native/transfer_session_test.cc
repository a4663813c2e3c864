// Source and target of a state transfer against each other, over the simulated network.
#include <stdlib.h>
#include <unistd.h>

#include <cstring>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "check.h"
#include "fabric/link_window.h"
#include "os/clock.h"
#include "pages/disk_image.h"
#include "pages/guest_memory.h"
#include "plane/transfer/transfer.h"
#include "plane/transfer/transfer_parts.h"
#include "sim/native/sim_fabric.h"

namespace {

using falcon::GuestMemory;
using falcon::kPageBytes;
using falcon::TransferNews;
using News = std::vector<TransferNews>;

constexpr size_t kPages = 64;
constexpr size_t kDiskPages = 2048;

struct Session {
  Session() {
    char name[] = "/dev/shm/falcon-session-XXXXXX";
    CHECK(mkdtemp(name) != nullptr);
    directory = name;
    CHECK(GuestMemory::Create(Path("source.ram"), kPages * kPageBytes, &source_ram).ok());
    CHECK(GuestMemory::Create(Path("target.ram"), kPages * kPageBytes, &target_ram).ok());
    CHECK(falcon::WriteFile(Path("state"), {}).ok());
    for (falcon::PeerId member : {0, 1}) {
      fabrics[member] = network.MakeFabric(member);
      CHECK(fabrics[member]->AddRegion(0, 4096).ok());
    }
    CHECK(fabrics[0]->Connect(1, 1, fabrics[1]->Descriptor()).ok());
    CHECK(fabrics[1]->Connect(0, 1, fabrics[0]->Descriptor()).ok());
  }
  ~Session() {
    Close();
    // What is done aside has the sessions until it is done.
    aside.reset();
    source.reset();
    target.reset();
    for (auto& each : parts) each.reset();
    for (const char* name : {"source.ram", "target.ram", "state", "loaded", "target.beside",
                             "source.disk", "target.disk"})
      unlink(Path(name).c_str());
    rmdir(directory.c_str());
  }
  Session(const Session&) = delete;
  Session& operator=(const Session&) = delete;

  [[nodiscard]] std::string Path(const std::string& name) const { return directory + "/" + name; }

  void Close() const {
    if (source != nullptr) source->End();
    if (target != nullptr) target->End();
  }

  // `beside`: the target's guest stays what it is until all has arrived. `parts`: of the session
  // before.
  void Open(bool beside = false) {
    falcon::TransferOptions options;
    options.session = ++count;
    options.parts = parts[0];
    options.ram_bytes = kPages * kPageBytes;
    options.key = falcon::MakeDigestKey();
    if (piece_bytes != 0) {
      options.set_format = falcon::SetFormat::kRuns;
      options.piece_bytes = piece_bytes;
    }
    options.source = true;
    options.peer = 1;
    options.ram_path = Path("source.ram");
    options.inbox_path = Path("source.inbox");
    options.state_path = Path("state");
    if (has_disk) options.disks = {{Path("source.disk"), "", kDiskPages * kPageBytes}};
    source = falcon::MakeTransferSource(options, fabrics[0].get(), aside.get());
    std::string inbox, ram;
    CHECK(source->Prepare().ok());
    CHECK(source->Open(&inbox, &ram).ok());
    options.source = false;
    options.parts = parts[1];
    options.peer = 0;
    options.ram_path = Path("target.ram");
    options.inbox_path = Path("target.inbox");
    options.state_path = Path("loaded");
    options.grant = inbox;
    if (has_disk)
      options.disks = {
          {Path("target.disk"), beside ? Path("disk.beside") : "", kDiskPages * kPageBytes}};
    if (beside) options.beside_path = Path("target.beside");
    target =
        falcon::MakeTransferTarget(options, fabrics[1].get(), aside.get(), target_bases.Since(0));
    CHECK(target->Prepare().ok());
    CHECK(target->Open(&inbox, &ram).ok());
    CHECK(source->Attach(inbox, ram).ok());
  }

  // Until the source tells something; with `deliver` what it posts is delivered, too.
  [[nodiscard]] bool Drive(TransferNews::Kind kind, const std::function<bool()>& deliver) {
    const falcon::Nanoseconds give_up = falcon::MonotonicNow() + 20 * falcon::kSecond;
    while (falcon::MonotonicNow() < give_up) {
      News told;
      source->Poll(falcon::MonotonicNow(), &told);
      target->Poll(falcon::MonotonicNow(), &heard);
      for (const TransferNews& news : told) {
        if (news.kind == kind) return true;
        if (news.kind == TransferNews::Kind::kFailed) return false;
      }
      network.DeliverAll(1, 0);
      if (deliver()) network.DeliverAll(0, 1);
      fabrics[0]->Poll();
      fabrics[1]->Poll();
    }
    return false;
  }

  // The state follows the last round, and the target takes all of it over. False: it does not come.
  [[nodiscard]] bool Finish(const std::function<void()>& before_it_is_applied) {
    if (!source->Send(5, 2, Path("state"), {}).ok()) return false;
    if (!Drive(TransferNews::Kind::kSent, [] { return true; })) return false;
    return TakeOver(before_it_is_applied);
  }

  [[nodiscard]] bool TakeOver(const std::function<void()>& before_it_is_applied) {
    const auto arrived = [&] {
      return !heard.empty() && heard.back().kind == TransferNews::Kind::kArrived;
    };
    News told;
    for (int i = 0; i < 1000 && !arrived(); ++i) {
      source->Poll(falcon::MonotonicNow(), &told);
      network.DeliverEverything();
      target->Poll(falcon::MonotonicNow(), &heard);
    }
    if (!arrived()) return false;
    before_it_is_applied();
    for (bool done = false; !done;) {
      if (!target->Apply(0, &done).ok()) return false;
    }
    return true;
  }

  static void Write(GuestMemory& memory, size_t page, int what) {
    std::memset(memory.ram().data() + page * kPageBytes, what, kPageBytes);
  }
  [[nodiscard]] bool TargetHas(size_t page, int what) const {
    const auto bytes = target_ram.ram().subspan(page * kPageBytes, kPageBytes);
    for (const std::byte byte : bytes) {
      if (byte != static_cast<std::byte>(what)) return false;
    }
    return true;
  }

  void AddDisks() {
    has_disk = true;
    for (const char* name : {"source.disk", "target.disk"}) {
      CHECK(falcon::WriteFile(Path(name), {}).ok());
      CHECK(truncate(Path(name).c_str(), kDiskPages * kPageBytes) == 0);
    }
    CHECK(falcon::DiskImage::Open(Path("source.disk"), &source_disk).ok());
    CHECK(falcon::DiskImage::Open(Path("target.disk"), &target_disk).ok());
  }
  static void Write(falcon::DiskImage& disk, size_t page, int what) {
    const std::vector<std::byte> bytes(kPageBytes, static_cast<std::byte>(what));
    CHECK(disk.Write(page, bytes).ok());
  }
  [[nodiscard]] int TargetDiskHas(size_t page) const {
    std::vector<std::byte> bytes(kPageBytes);
    CHECK(target_disk.Read(page, bytes).ok());
    return static_cast<int>(bytes[0]);
  }

  bool has_disk = false;
  size_t piece_bytes = 0;  // 0: the default, and sets as bitmaps
  falcon::DiskImage source_disk, target_disk;
  std::string directory;
  GuestMemory source_ram, target_ram;
  falcon::SimNetwork network{{.lazy_completions = true}};
  std::unique_ptr<falcon::Fabric> fabrics[2];
  std::unique_ptr<falcon::TransferSource> source;
  std::unique_ptr<falcon::TransferTarget> target;
  falcon::TransferBases bases, target_bases;
  std::shared_ptr<falcon::StandingParts> parts[2];
  falcon::SessionId count = 0;
  std::unique_ptr<falcon::Aside> aside = std::make_unique<falcon::Aside>(true);
  News heard;
};

const auto kAlways = [] { return true; };

std::vector<std::byte> Copy(const GuestMemory& guest) {
  return {guest.ram().begin(), guest.ram().end()};
}

// A page set of memory and the disk behind it.
falcon::PageSet Changed(std::initializer_list<size_t> memory, std::initializer_list<size_t> disk) {
  falcon::PageSet changed(kPages + kDiskPages);
  for (const size_t page : memory) changed.Set(page);
  for (const size_t page : disk) changed.Set(kPages + page);
  return changed;
}

// The first fill, then a copy that begins from the common point and keeps the target's guest.
TEST(disks_are_copied_with_memory) {
  Session session;
  session.AddDisks();
  Session::Write(session.source_ram, 3, 1);
  Session::Write(session.source_disk, 7, 2);
  Session::Write(session.source_disk, 1500, 3);
  Session::Write(session.target_disk, 9, 4);
  session.Open();
  session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  Session::Write(session.source_disk, 8, 5);
  session.source->Changed(Changed({}, {8}));
  session.source->Round(2, falcon::RoundPages::kPending, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  REQUIRE(session.Finish([] {}));
  CHECK(session.TargetHas(3, 1));
  CHECK(session.TargetDiskHas(7) == 2);
  CHECK(session.TargetDiskHas(1500) == 3);
  CHECK(session.TargetDiskHas(9) == 0);
  CHECK(session.TargetDiskHas(8) == 5);
  session.target_bases.Begin(0, kPages + kDiskPages, session.target->resident());
  session.Close();

  Session::Write(session.source_disk, 1501, 6);
  session.bases.Changed(Changed({}, {1501}));
  Session::Write(session.target_disk, 7, 7);
  session.target_bases.Changed(Changed({}, {7}));
  // Nobody was told of this: it is not looked at.
  Session::Write(session.target_disk, 1000, 8);
  session.Open(true);
  session.source->Round(1, falcon::RoundPages::kSinceBase, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  REQUIRE(session.Finish([&] { CHECK(session.TargetDiskHas(7) == 7); }));
  CHECK(session.TargetDiskHas(1501) == 6);
  CHECK(session.TargetDiskHas(7) == 2);
  CHECK(session.TargetDiskHas(1000) == 8);
}

// The checkpoint may follow at once, and its round does not have what the guest writes after it.
TEST(a_round_ends_only_when_the_fabric_has_read_its_pages) {
  Session session;
  Session::Write(session.source_ram, 3, 1);
  session.Open();
  session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  Session::Write(session.source_ram, 3, 2);
  session.network.DeliverEverything();
  CHECK(session.TargetHas(3, 1));
}

// Changes begin to be noted only after the session was opened: what the guest has touched in
// between, for the first time, is among the pages of the first round.
TEST(a_page_touched_after_opening_is_not_missed) {
  Session session;
  Session::Write(session.source_ram, 3, 1);
  session.Open();
  Session::Write(session.source_ram, 7, 2);
  session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  session.network.DeliverEverything();
  CHECK(session.TargetHas(3, 1));
  CHECK(session.TargetHas(7, 2));
}

// Both sides' work slows guests down that run: it takes its time until one of them stands still.
TEST(both_sides_are_patient_while_the_guest_runs) {
  Session session;
  Session::Write(session.source_ram, 3, 1);
  session.Open();
  CHECK(session.source->patient());
  CHECK(session.target->patient());
  for (const bool still : {false, true}) {
    session.source->Round(still ? 2 : 1, falcon::RoundPages::kResident, still, &session.bases);
    REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
    CHECK(session.source->patient() == !still);
    CHECK(session.target->patient() == !still);
  }
}

TEST(the_state_is_sent_only_when_all_pages_have_left) {
  Session session;
  for (size_t page = 0; page < kPages; ++page) Session::Write(session.source_ram, page, 1);
  session.Open();
  session.source->Round(1, falcon::RoundPages::kResident, true, &session.bases);
  // The question is delivered; the pages stay in the queue.
  const auto question = [&] {
    return session.network.PendingOfRegion(0, 1, falcon::kRamRegion) == 0;
  };
  REQUIRE(session.Drive(TransferNews::Kind::kRound, question));
  REQUIRE(session.network.PendingOfRegion(0, 1, falcon::kRamRegion) > 0);
  REQUIRE(session.source->Send(5, 2, session.Path("state"), {}).ok());
  News told;
  for (int i = 0; i < 100; ++i) session.source->Poll(falcon::MonotonicNow(), &told);
  CHECK(told.empty());
  if (told.empty()) CHECK(session.Drive(TransferNews::Kind::kSent, kAlways));
  for (size_t page = 0; page < kPages; ++page) Session::Write(session.source_ram, page, 9);
  session.network.DeliverEverything();
  size_t right = 0;
  for (size_t page = 0; page < kPages; ++page) right += session.TargetHas(page, 1) ? 1 : 0;
  CHECK(right == kPages);
}

TEST(the_last_round_has_the_checkpoint_however_the_guest_writes_around_it) {
  Session session;
  session.AddDisks();
  Session::Write(session.source_ram, 3, 1);
  session.Open();
  session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  const auto write = [&](int what) {
    for (const size_t page : {3, 4}) Session::Write(session.source_ram, page, what);
    for (const size_t page : {8, 9, 1500}) Session::Write(session.source_disk, page, what);
  };
  write(2);
  session.source->Changed(Changed({3, 4}, {8, 9, 1500}));
  REQUIRE(session.source->CopyPending(5).ok());
  REQUIRE(session.Drive(TransferNews::Kind::kCopied, [] { return false; }));

  // Between the copy and the checkpoint: a copied page, a new one, and a discard.
  for (const size_t page : {4, 5}) {
    Session::Write(session.source_ram, page, 3);
    session.source->Replace(page, &session.source_ram.ram()[page * falcon::kPageBytes]);
  }
  session.source->Replace(kPages + 8, &session.source_ram.ram()[4 * falcon::kPageBytes]);
  session.source->Zero({kPages + 9, 1});
  session.source->Changed(Changed({4, 5}, {8, 9}));
  const std::vector<std::byte> checkpoint = Copy(session.source_ram);
  write(9);

  session.source->Round(2, falcon::RoundPages::kPending, true, &session.bases);
  REQUIRE(session.Finish([] {}));
  CHECK(Copy(session.target_ram) == checkpoint);
  CHECK(session.TargetDiskHas(8) == 3);
  CHECK(session.TargetDiskHas(9) == 0);
  CHECK(session.TargetDiskHas(1500) == 2);
}

TEST(a_last_round_that_is_too_large_to_copy_fails) {
  for (const size_t most : {1, 2}) {
    Session session;
    session.AddDisks();
    session.Open();
    session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
    REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
    session.source->Changed(Changed({3, 4}, {8}));
    CHECK(!(session.source->CopyPending(most).ok() &&
            session.Drive(TransferNews::Kind::kCopied, kAlways)));
  }
}

TEST(digests_come_in_pieces_of_any_size) {
  for (const size_t piece_bytes : {7, 100, 512, 4096}) {
    Session session;
    session.piece_bytes = piece_bytes;
    session.Open();
    for (const uint32_t round : {1U, 2U}) {
      for (size_t page = 0; page < kPages; page += round)
        Session::Write(session.source_ram, page, static_cast<int>(page + round));
      session.source->Round(round, falcon::RoundPages::kResident, round == 2, &session.bases);
      REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
    }
    REQUIRE(session.Finish([] {}));
    CHECK(Copy(session.target_ram) == Copy(session.source_ram));
  }
}

// Heartbeats wait behind what is outstanding, so a slow link would make its peer look dead.
TEST(little_is_outstanding_on_a_slow_link_even_in_the_pause) {
  Session session;
  session.Open();
  session.source->Round(1, falcon::RoundPages::kResident, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  const std::vector<std::byte> connections(4 << 20);
  REQUIRE(session.source->Send(5, 2, session.Path("state"), connections).ok());
  const uint64_t before = session.fabrics[0]->counters().written_bytes;
  News told;
  for (int i = 0; i < 100; ++i) session.source->Poll(falcon::MonotonicNow(), &told);
  const uint64_t outstanding = session.fabrics[0]->counters().written_bytes - before;
  CHECK(outstanding > 0);
  CHECK(outstanding <= falcon::LinkWindow::kLeastBytes);
}

// Pages that are new to the target, others that differ a little or as a whole, that have moved, or
// are empty now.
TEST(a_guest_that_is_kept_changes_when_all_has_arrived) {
  Session session;
  for (size_t page = 0; page < kPages; ++page) {
    if (page % 7 != 0) Session::Write(session.target_ram, page, static_cast<int>(page));
    if (page % 5 != 0) Session::Write(session.source_ram, page, static_cast<int>(page));
    if (page % 3 == 0) Session::Write(session.source_ram, page, static_cast<int>(page + 100));
    if (page % 4 == 0) session.source_ram.ram()[page * kPageBytes + 70] = std::byte{255};
    if (page % 11 == 0)
      Session::Write(session.source_ram, page, static_cast<int>((page + 1) % kPages));
  }
  const auto before = Copy(session.target_ram);
  session.Open(true);
  REQUIRE(session.target->beside());
  session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  // What has come once differs again, by a little, and something else does as well.
  falcon::PageSet changed(kPages);
  for (const size_t page : {size_t{5}, size_t{20}, size_t{33}}) {
    session.source_ram.ram()[page * kPageBytes + 3000] ^= std::byte{1};
    changed.Set(page);
  }
  session.source->Changed(changed);
  session.source->Round(2, falcon::RoundPages::kPending, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  REQUIRE(session.Finish([&] { CHECK(Copy(session.target_ram) == before); }));
  CHECK(Copy(session.target_ram) == Copy(session.source_ram));
}

// Neither the guests' memory nor what was written beside is looked through again, and what is left
// there of the session before comes into no guest.
TEST(a_session_goes_on_with_what_the_last_has_left) {
  Session session;
  for (auto& parts : session.parts) parts = std::make_shared<falcon::StandingParts>();
  for (size_t page = 0; page < kPages / 2; ++page) Session::Write(session.source_ram, page, 1);
  session.Open(true);
  session.source->Round(1, falcon::RoundPages::kResident, false, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  session.source->Round(2, falcon::RoundPages::kPending, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  REQUIRE(session.Finish([] {}));
  REQUIRE(Copy(session.target_ram) == Copy(session.source_ram));
  session.target_bases.Begin(0, kPages, session.target->resident());
  session.Close();

  struct Change {
    GuestMemory* ram;
    falcon::TransferBases* bases;
    size_t page;
  };
  // One that both had, and one that its guest touches for the first time.
  for (const Change& change : {Change{&session.source_ram, &session.bases, 3},
                               Change{&session.source_ram, &session.bases, 40},
                               Change{&session.target_ram, &session.target_bases, 5},
                               Change{&session.target_ram, &session.target_bases, 41}}) {
    change.ram->ram()[change.page * kPageBytes + 100] = std::byte{7};
    falcon::PageSet changed(kPages);
    changed.Set(change.page);
    change.bases->Changed(changed);
  }
  // Empty on one side since, and almost on the other: of such a page only what it holds is sent.
  for (auto* ram : {&session.source_ram, &session.target_ram}) Session::Write(*ram, 6, 0);
  session.source_ram.ram()[6 * kPageBytes + 900] = std::byte{9};
  falcon::PageSet cleared(kPages);
  cleared.Set(6);
  session.bases.Changed(cleared);
  session.target_bases.Changed(cleared);
  const falcon::GuestMemory& beside = session.parts[1]->beside.memory();
  REQUIRE(beside.IsFile(session.Path("target.beside"), kPages * kPageBytes));
  const std::byte* before = beside.ram().data();
  session.Open(true);
  session.source->Round(1, falcon::RoundPages::kSinceBase, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  REQUIRE(session.Finish([] {}));
  CHECK(beside.ram().data() == before);
  CHECK(Copy(session.target_ram) == Copy(session.source_ram));
}

TEST(an_inbox_whose_file_has_gone_is_made_anew) {
  Session session;
  const std::string path = session.Path("source.inbox");
  falcon::Inbox inbox;
  REQUIRE(inbox.Make(path, 100).ok());
  const std::byte* before = inbox.exposed().memory.data();
  REQUIRE(inbox.Make(path, 100).ok());
  CHECK(inbox.exposed().memory.data() == before);
  unlink(path.c_str());
  CHECK(inbox.Make(path, 100).ok());
  CHECK(access(path.c_str(), F_OK) == 0);
}

// Its source may be inside a write, and go on with it much later.
TEST(what_lies_beside_a_guest_goes_with_a_session_that_is_given_up) {
  Session session;
  for (auto& parts : session.parts) parts = std::make_shared<falcon::StandingParts>();
  Session::Write(session.source_ram, 3, 1);
  session.Open(true);
  session.source->Round(1, falcon::RoundPages::kResident, true, &session.bases);
  REQUIRE(session.Drive(TransferNews::Kind::kRound, kAlways));
  CHECK(access(session.Path("target.beside").c_str(), F_OK) == 0);
  session.Close();
  session.target.reset();
  CHECK(access(session.Path("target.beside").c_str(), F_OK) != 0);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
