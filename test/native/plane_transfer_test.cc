// State transfer at two data planes on the simulated fabric, step by step.
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cstring>
#include <filesystem>
#include <random>
#include <string>
#include <thread>
#include <vector>

#include "check.h"
#include "os/check.h"
#include "plane/data_plane.h"
#include "plane/transfer/transfer_parts.h"
#include "plane_pair.h"
#include "session_pair.h"
#include "sim/native/sim_fabric.h"

namespace {

using namespace falcon;
using namespace falcon::test;

// Both sides of a session over the files ram0 and ram1, ready for its first round; *options become
// those of the target.
bool OpenBoth(Pair& pair, const std::string& directory, TransferOptions* options) {
  for (PeerId i : {0, 1}) {
    options->source = i == 0;
    options->peer = 1 - i;
    options->ram_path = directory + "/ram" + std::to_string(i);
    options->inbox_path = directory + "/inbox" + std::to_string(i);
    if (i == 1) options->grant = Opened(pair.member[0], 0);
    pair.member[i].plane->sessions().Open(*options);
    if (!pair.Until(i, PlaneEvent::Kind::kTransferOpened)) return false;
  }
  pair.member[0]
      .plane->sessions()
      .Of(options->session)
      .Attach(options->session, Opened(pair.member[1], 0), Opened(pair.member[1], 1));
  return true;
}

// Delivery stands for as long as it takes to look at a guest; two of these threads that did not
// sleep meanwhile would leave no processor to whoever is to end that.
TEST(APlaneWhoseDeliveryStandsSleeps) {
  const Folder folder;
  const std::string directory = folder.path(), state = directory + "/state";
  REQUIRE(WriteFile(state, std::vector<std::byte>(40)).ok());
  Pair pair(8 << 10, 3, true);
  REQUIRE(pair.Lead());
  REQUIRE(pair.member[0].plane->Propose(EntryKind::kVmBoot, std::vector<std::byte>(8)));
  pair.Settle();
  for (auto& m : pair.member) {
    Op boot = 0;
    for (const PlaneEvent& event : m.plane->events())
      if (event.entry_kind == EntryKind::kVmBoot) boot = event.op;
    m.plane->SetGuest(GuestMode::kRunning, boot);
  }
  pair.Settle();

  TransferOptions options;
  options.session = 5;
  options.verify = true;
  options.source = true;
  options.peer = 1;
  options.inbox_path = directory + "/inbox";
  pair.member[0].plane->sessions().Open(options);
  REQUIRE(pair.Until(0, PlaneEvent::Kind::kTransferOpened));
  options.grant = Opened(pair.member[0], 0);
  options.source = false;
  options.peer = 0;
  pair.member[1].plane->sessions().Open(options);
  REQUIRE(pair.Until(1, PlaneEvent::Kind::kTransferOpened));
  for (auto& m : pair.member) m.plane->sessions().Of(5).Look(5);
  pair.Settle();
  pair.member[0].plane->sessions().Of(5).Sync(5);
  pair.Settle();
  pair.clock.now += 5 * kSecond;
  for (auto& m : pair.member) m.plane->events().clear();
  pair.Settle();
  for (PeerId i : {0, 1}) {
    const Nanoseconds next = pair.member[i].plane->NextDeadline(pair.clock.now);
    CHECK(next >= pair.clock.now + 50 * kMicrosecond);
    pair.member[i].plane->sessions().Of(5).Take(5, state);
  }
  pair.Settle();
  for (PeerId i : {0, 1}) {
    CHECK(pair.Count(i, PlaneEvent::Kind::kTransferTaken) == 1);
    pair.member[i].plane->sessions().Of(5).Release(5);
  }
  CHECK(pair.Until(1, PlaneEvent::Kind::kTransferSent));
  CHECK(pair.Until(0, PlaneEvent::Kind::kTransferVerified));
  CHECK(pair.Count(0, PlaneEvent::Kind::kTransferFailed) == 0);
  for (PeerId i : {0, 1}) pair.member[i].plane->sessions().Of(5).Close(5);
  pair.Settle();
}

TEST(InputWaitsBeforeItOutrunsAPausedBackup) {
  constexpr size_t kRam = 1 << 20;
  const Folder folder;
  for (const char* ram : {"/ram0", "/ram1"})
    REQUIRE(WriteFile(folder.path() + ram, std::vector<std::byte>(kRam)).ok());
  Pair pair(64 << 10, 3, true);
  REQUIRE(pair.Lead());
  DataPlane& primary = *pair.member[0].plane;
  REQUIRE(primary.Propose(EntryKind::kVmBoot, std::vector<std::byte>(8)));
  pair.Settle();
  for (auto& m : pair.member) m.plane->SetGuest(GuestMode::kRunning, primary.last_op());
  primary.AdmitInput(true);
  TransferOptions options = SessionOf(kRam);
  options.must_stage = true;
  options.beside_path = folder.path() + "/beside";
  pair.member[1].plane->sessions().Of(5).Rest(5);
  REQUIRE(OpenBoth(pair, folder.path(), &options));

  VmRings& rings = pair.member[0].rings;
  RingProducer tap;
  tap.Attach(rings, FALCON_RING_INGRESS, rings.to_falcond_fd());
  BuiltinService guest;
  guest.Attach(&rings);
  std::vector<std::byte> frame(1000, std::byte{0x42});
  std::fill_n(frame.begin(), 6, std::byte{0});  // the VM's address
  for (int frames = 0; frames < 800; ++frames) {
    REQUIRE(tap.Push(frame));
    pair.Settle();
    guest.Poll();
  }
  CHECK(pair.Count(1, PlaneEvent::Kind::kTransferOutrun) == 0);
  const Op held_at = primary.last_op();
  CHECK(held_at > 100);
  CHECK(held_at < 400);
  for (auto& m : pair.member) m.plane->sessions().Of(5).Close(5);
  for (int i = 0; i < 10; ++i) pair.Settle();
  CHECK(primary.last_op() > held_at);
}

TEST(AnOutrunTargetStillStandsAtItsVmSync) {
  constexpr size_t kRam = 1 << 20;
  const Folder folder;
  for (const char* ram : {"/ram0", "/ram1"})
    REQUIRE(WriteFile(folder.path() + ram, std::vector<std::byte>(kRam)).ok());
  Pair pair(64 << 10, 3, true);
  REQUIRE(pair.Lead());
  DataPlane& primary = *pair.member[0].plane;
  REQUIRE(primary.Propose(EntryKind::kVmBoot, std::vector<std::byte>(8)));
  pair.Settle();
  for (auto& m : pair.member) m.plane->SetGuest(GuestMode::kRunning, primary.last_op());
  TransferOptions options = SessionOf(kRam);
  options.beside_path = folder.path() + "/beside";
  SessionLane& target = pair.member[1].plane->sessions().Of(5);
  target.Rest(5);
  REQUIRE(OpenBoth(pair, folder.path(), &options));

  for (int i = 0; i < 4000 && pair.Count(1, PlaneEvent::Kind::kTransferOutrun) == 0; ++i) {
    REQUIRE(primary.Propose(EntryKind::kNoop, {}));
    pair.Settle();
  }
  REQUIRE(pair.Count(1, PlaneEvent::Kind::kTransferOutrun) == 1);
  primary.sessions().Of(5).Sync(5);
  const Op sync = primary.last_op();
  REQUIRE(pair.Until(1, PlaneEvent::Kind::kTransferHeld));
  REQUIRE(primary.Propose(EntryKind::kNoop, {}));
  target.Apply(5);
  pair.Settle();

  PlaneSnapshot snapshot;
  pair.member[1].plane->FillSnapshot(&snapshot);
  CHECK(snapshot.commit_op > sync);
  CHECK(snapshot.delivered_op == sync);
  for (auto& m : pair.member) m.plane->sessions().Of(5).Close(5);
  pair.Settle();
}

// In one view the gate opens for one guest after the other, and never for none.
TEST(TheGateIsClosedWhileThereIsNoGuest) {
  Pair pair(8 << 10, 3, true);
  REQUIRE(pair.Lead());
  DataPlane& primary = *pair.member[0].plane;
  for (int guest = 1; guest <= 2; ++guest) {
    REQUIRE(primary.Propose(EntryKind::kVmBoot, std::vector<std::byte>(8)));
    pair.Settle();
    CHECK(!primary.MayRelease());
    primary.SetGuest(GuestMode::kRunning, primary.last_op());
    REQUIRE(pair.Until(0, PlaneEvent::Kind::kCaughtUp, guest));
    primary.OpenGate(1);
    REQUIRE(pair.Until(0, PlaneEvent::Kind::kGateOpened, guest));
    CHECK(primary.MayRelease());
    primary.SetGuest(GuestMode::kNone, 0);
    CHECK(!primary.MayRelease());
  }
}

GuestMode GuestOf(const DataPlane& plane) {
  PlaneSnapshot snapshot;
  plane.FillSnapshot(&snapshot);
  return snapshot.guest;
}

// Who says that there is no guest may mean the one before a boot that it has not heard of: the next
// one takes all input behind the boot.
TEST(InputWaitsForAGuestThatIsYetToBoot) {
  Pair pair(8 << 10, 3, true);
  REQUIRE(pair.Lead());
  DataPlane& backup = *pair.member[1].plane;
  REQUIRE(pair.member[0].plane->Propose(EntryKind::kVmBoot, std::vector<std::byte>(8)));
  pair.Settle();
  const Op boot = backup.last_op();
  backup.SetGuest(GuestMode::kNone, boot - 1);
  CHECK(GuestOf(backup) == GuestMode::kBooting);
  backup.SetGuest(GuestMode::kNone, boot);
  CHECK(GuestOf(backup) == GuestMode::kNone);
}

// Locks and lets go of memory as slowly as it is told to, and knows who did it.
struct SlowMemory {
  SimOptions Options() {
    return {.lazy_completions = true, .on_lock = [this](bool locks) {
              if (std::this_thread::get_id() == poller) {
                ++by_poller;
              } else if (locks) {
                held.wait(true);
              }
              locked += locks ? 1 : -1;
            }};
  }
  void Go() {
    held.store(false);
    held.notify_all();
  }
  const std::thread::id poller = std::this_thread::get_id();
  std::atomic<bool> held{false};
  std::atomic<int> by_poller{0}, locked{0};
};

// It owes heartbeats, and a guest's memory takes seconds to lock, to unlock and to unmap.
TEST(ThePollingThreadNeitherLocksNorUnlocksMemory) {
  constexpr size_t kRam = 4 << 20;
  SlowMemory memory;
  const Folder folder;
  const std::string& directory = folder.path();
  REQUIRE(WriteFile(directory + "/ram0", std::vector<std::byte>(kRam, std::byte{1})).ok());
  REQUIRE(WriteFile(directory + "/ram1", std::vector<std::byte>(kRam)).ok());
  {
    Pair pair(64 << 10, 3, true, true, memory.Options());
    REQUIRE(pair.Lead());
    TransferOptions options = SessionOf(kRam);
    // The first is given up while it is being prepared, and the plane goes on meanwhile.
    memory.held.store(true);
    options.session = 4;
    options.source = true;
    options.peer = 1;
    options.ram_path = directory + "/ram0";
    options.inbox_path = directory + "/inbox0";
    DataPlane& source = *pair.member[0].plane;
    source.sessions().Open(options);
    pair.Settle();
    CHECK(pair.Count(0, PlaneEvent::Kind::kTransferOpened) == 0);
    const Op before = source.last_op();
    REQUIRE(source.Propose(EntryKind::kVmBoot, std::vector<std::byte>(8)));
    pair.Settle();
    CHECK(pair.member[1].plane->last_op() == before + 1);
    // What comes for a session that is not open yet is not its own.
    source.sessions().Of(4).Round(4, 1, RoundPages::kResident, false);
    source.sessions().Of(4).Attach(4, "", "");
    source.sessions().Of(4).Close(4);
    pair.Settle();
    memory.Go();

    options.session = 5;
    REQUIRE(OpenBoth(pair, directory, &options));
    CHECK(pair.Count(0, PlaneEvent::Kind::kTransferOpened) == 1);
    source.sessions().Of(5).Round(5, 1, RoundPages::kResident, false);
    REQUIRE(pair.Until(0, PlaneEvent::Kind::kTransferRound));
    for (PeerId i : {0, 1}) pair.member[i].plane->sessions().Of(5).Close(5);
    pair.Settle();
    // And one that is still open when everything ends.
    options.session = 6;
    pair.member[1].plane->sessions().Open(options);
    pair.Settle();
    // As a reactor ends: the fabric before the plane.
    for (auto& m : pair.member) m.plane->sessions().End();
    CHECK(memory.locked == 0);
    for (auto& m : pair.member) m.fabric.reset();
  }
  // All that was locked was let go.
  CHECK(memory.by_poller == 0);
  CHECK(memory.locked == 0);
  std::vector<std::byte> filled;
  REQUIRE(ReadFile(directory + "/ram1", kRam + kPageBytes, &filled).ok());
  REQUIRE(filled.size() > kRam);
  filled.resize(kRam);
  CHECK(std::ranges::count(filled, std::byte{1}) == static_cast<ptrdiff_t>(kRam));
}

// The source's thread may be a realtime one, on the processor that the guest would run on.
TEST(ASourceWhoseGuestRunsTakesAQuarterOfTheTime) {
  constexpr size_t kRam = 20 << 20;  // more than is packed
  const Folder folder;
  const std::string directory = folder.path();
  // Pages that are like no others.
  std::vector<std::byte> ram(kRam);
  std::mt19937_64 random(1);
  const auto fill = [&] {
    for (size_t at = 0; at < kRam; at += 8) {
      const uint64_t word = random();
      std::memcpy(ram.data() + at, &word, 8);
    }
  };
  fill();
  REQUIRE(WriteFile(directory + "/ram0", ram).ok());
  REQUIRE(WriteFile(directory + "/ram1", std::vector<std::byte>(kRam)).ok());
  Pair pair(64 << 10, 3, true);
  REQUIRE(pair.Lead());
  TransferOptions options = SessionOf(kRam);
  REQUIRE(OpenBoth(pair, directory, &options));
  DataPlane& source = *pair.member[0].plane;

  // Between the first and the last poll that moved pages: polls that moved none for each that did.
  uint64_t most = 0;  // by one poll
  const auto resting = [&](uint32_t number, Nanoseconds step, bool final) {
    most = 0;
    // Less than one poll moves, and more than what is asked for beside it.
    const size_t least = final ? 1 << 19 : 100 << 10;
    source.sessions().Of(5).Round(5, number, RoundPages::kResident, final);
    const Nanoseconds give_up =
        MonotonicNow() + 60 * kSecond;  // the digests have threads of their own
    int polls = 0, first = 0, last = 0, moved = 0;
    for (; pair.Count(0, PlaneEvent::Kind::kTransferRound) < static_cast<int>(number); ++polls) {
      if (pair.Count(0, PlaneEvent::Kind::kTransferFailed) > 0 || MonotonicNow() > give_up)
        return -1.0;
      const uint64_t before = pair.member[0].fabric->counters().written_bytes;
      // Any poll but a step of the session takes 10 us.
      pair.clock.per_look = step;
      pair.Poll(0);
      pair.clock.per_look = 0;
      const uint64_t written = pair.member[0].fabric->counters().written_bytes - before;
      most = std::max(most, written);
      if (written >= least) {
        if (moved++ == 0) first = polls;
        last = polls;
      }
      pair.Poll(1);
      pair.network.DeliverEverything();
    }
    return moved < 2 ? -1.0 : static_cast<double>(last - first + 1 - moved) / moved;
  };
  const auto dirty = [&] {
    fill();
    const int memory = open((directory + "/ram0").c_str(), O_WRONLY | O_CLOEXEC);
    CHECK(pwrite(memory, ram.data(), kRam, 0) == static_cast<ssize_t>(kRam));
    close(memory);
  };
  const double rests = resting(1, kMillisecond / 10, false);
  const uint64_t alone = most;
  dirty();
  const double longest = resting(2, 10 * kMillisecond, false);
  std::printf("# %.1f polls rest for each that moves, %.1f for one that takes long\n", rests,
              longest);
  CHECK(rests >= 22);
  CHECK(longest >= 0);
  CHECK(longest <= 50);
  CHECK((alone < 256 << 10));
  CHECK((most < 256 << 10));
  // Short steps are joined: each wake-up costs more than one of them.
  dirty();
  const double joined = resting(3, 10 * kMicrosecond, false);
  std::printf("# %.1f polls rest for each that joins steps, which moves %d KiB at most\n", joined,
              static_cast<int>(most >> 10));
  CHECK(joined >= 15);
  CHECK((most >= 512 << 10));
  dirty();
  CHECK(resting(4, kMillisecond / 5, true) == 0);
  for (PeerId i : {0, 1}) pair.member[i].plane->sessions().Of(5).Close(5);
  pair.Settle();
}

// Each look takes the processor from the guest; one that stands still waits for the look.
TEST(ASourceThatWaitsLooksRarelyWhileItsGuestRuns) {
  constexpr size_t kRam = 1 << 20;
  const Folder folder;
  const std::string& directory = folder.path();
  for (const char* name : {"/ram0", "/ram1"})
    REQUIRE(WriteFile(directory + name, std::vector<std::byte>(kRam, std::byte{1})).ok());
  for (const bool final : {false, true}) {
    Pair pair(64 << 10, 3, true);
    REQUIRE(pair.Lead());
    TransferOptions options = SessionOf(kRam);
    REQUIRE(OpenBoth(pair, directory, &options));
    DataPlane& source = *pair.member[0].plane;
    source.sessions().Of(5).Round(5, 1, RoundPages::kResident, final);
    // The target says nothing. There are heartbeats, too: the longest look ahead is the session's.
    Nanoseconds ahead = 0;
    for (int polls = 0; polls < 2000; ++polls) {
      pair.Poll(0);
      ahead = std::max(ahead, source.NextDeadline(pair.clock.now) - pair.clock.now);
    }
    const Nanoseconds most = (final ? 100 : 500) * kMicrosecond;
    CHECK(ahead <= most);
    CHECK(ahead > most - 100 * kMicrosecond);
    for (PeerId i : {0, 1}) pair.member[i].plane->sessions().Of(5).Close(5);
    pair.Settle();
  }
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
