// For how long a primary defers its log.
#include "check.h"
#include "plane_pair.h"

namespace {

using namespace falcon;

constexpr uint64_t kConnection = 77;

// A primary's log, and a member that it feeds.
class Primary {
 public:
  Primary() {
    options_.members = 3;
    options_.log_bytes = 1 << 20;
    options_.log_entries = 1 << 12;
    options_.inflight_entries = 256;
    WalOptions wal;
    wal.directory = "/wal";
    wal.cluster = "test";
    wal.segment_bytes = 4 << 20;
    CHECK(OpenWal(self_.storage, wal, &self_.recovered, &self_.wal).ok());
    self_.fabric = network_.MakeFabric(0);
    member_ = network_.MakeFabric(1);
    for (Fabric* fabric : {self_.fabric.get(), member_.get()})
      CHECK(fabric->AddRegion(0, DataPlane::RegionBytes(options_)).ok());
    log_ = std::make_unique<Replication>(options_, &clock_, self_.fabric.get(), self_.wal.get(),
                                         self_.recovered, &events_);
    CHECK(log_->Connect(1, kConnection, member_->Descriptor()).ok());
    CHECK(member_->Connect(0, kConnection, self_.fabric->Descriptor()).ok());
    CHECK(log_->Promise(1));
    log_->Rest();
    CHECK(log_->Lead(1));
    CHECK(log_->FinishLead());
    log_->Feed(1, 1, 0);
  }

  bool Defers() {
    log_->Defer(kSecond, clock_.now);
    return log_->defers();
  }

  void Append() { CHECK(log_->AppendOwn(EntryKind::kFrame, std::array<std::byte, 60>{})); }

  // How many entries are still deferred.
  Op Wait(Nanoseconds time, Nanoseconds most) {
    log_->Defer(most, clock_.now += time);
    PlaneSnapshot snapshot;
    log_->FillSnapshot(&snapshot);
    return snapshot.last_op - snapshot.due_op;
  }

 private:
  SimNetwork network_{SimOptions{}};
  test::FixedClock clock_;
  PlaneOptions options_;
  PlaneEvents events_;
  test::Member self_;
  std::unique_ptr<Fabric> member_;
  std::unique_ptr<Replication> log_;
};

TEST(a_shorter_deferral_applies_to_entries_that_wait_already) {
  Primary primary;
  CHECK(primary.Defers());
  primary.Append();
  CHECK(primary.Wait(kMillisecond, kSecond) == 1);
  CHECK(primary.Wait(kSecond / 2, kSecond) == 1);
  CHECK(primary.Wait(0, kSecond / 4) == 0);
}

TEST(a_deferral_leaves_room_for_what_arrives_during_its_commit) {
  Primary primary;
  CHECK(primary.Defers());
  for (int i = 0; i < 63; ++i) primary.Append();
  CHECK(primary.Wait(kMillisecond, kSecond) == 63);
  primary.Append();
  CHECK(primary.Wait(0, kSecond) == 0);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
