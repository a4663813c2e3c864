// When a primary lets QEMU give input straight to the NIC, and what it makes of the reports.
#include <functional>

#include "frame_builder.h"
#include "plane_pair.h"

namespace {

using namespace falcon;
using namespace falcon::test;

constexpr uint64_t kMac = 0x010000005452;

void BePassive(PlaneOptions* options) {
  options->bypasses_log = options->flows.passes_all = true;
  options->flows.watched_port = Say{}.vm_port;
  std::ranges::copy(kVmMac, options->flows.vm_mac);
}

Bytes Data(bool from_guest, Seq seq) {
  return Make({.from_guest = from_guest, .seq = seq, .flags = kTcpAck, .payload = Text("x")});
}

// The test takes the place of the primary's QEMU.
struct Cluster : Pair {
  explicit Cluster(const std::function<void(PlaneOptions*)>& adjust = BePassive)
      : Pair(8 << 10, 3, true, true, {}, {}, true, adjust) {
    shared.version = FALCON_CHECKPOINT_VERSION;
    CHECK(Lead());
    primary.SetGuest(GuestMode::kRunning, 0);
    primary.AdmitInput(true);
    ingress.Attach(member[0].rings, FALCON_RING_INGRESS, member[0].rings.to_falcond_fd());
    egress.Attach(member[0].rings, FALCON_RING_EGRESS, member[0].rings.to_falcond_fd());
    Settle();
  }
  void Push(RingProducer* ring, const Bytes& frame) {
    CHECK(ring->Push(frame));
    ring->Ring();
    Settle();
  }
  PlaneSnapshot Snapshot() {
    PlaneSnapshot snapshot;
    primary.FillSnapshot(&snapshot);
    return snapshot;
  }
  DataPlane& primary = *member[0].plane;
  FalconCheckpoint& shared = *member[0].rings.checkpoint();
  RingProducer ingress, egress;
};

TEST(it_is_allowed_only_while_the_port_would_pass_a_segment_on_at_once) {
  Cluster cluster;
  DataPlane& primary = cluster.primary;
  CHECK(cluster.shared.direct_mac == 0);  // until output waits for checkpoints alone
  cluster.Push(&cluster.ingress, Data(false, 1));
  const std::vector<std::function<void(bool)>> obstacles{
      [&](bool on) { primary.Isolate(on); },
      [&](bool on) { primary.AdmitInput(!on); },
      [&](bool on) { primary.RequireLoggedInput(on); },
      [&](bool on) { on ? primary.HoldInput(1) : primary.ReleaseInput(1); },
      [&](bool on) { primary.SetGuest(on ? GuestMode::kNone : GuestMode::kRunning, 0); },
  };
  for (const auto& obstacle : obstacles) {
    for (const bool on : {true, false}) {
      obstacle(on);
      cluster.Poll(0);
      CHECK(cluster.shared.direct_mac == (on ? 0 : kMac));
    }
  }
  primary.Resign(1);
  cluster.Poll(0);
  CHECK(cluster.shared.direct_mac == 0);
}

TEST(it_ends_while_earlier_input_waits_for_the_guest) {
  Cluster cluster;
  for (Seq seq = 0; seq < 300; ++seq) cluster.Push(&cluster.ingress, Data(false, seq));
  CHECK(cluster.shared.direct_mac == 0);
}

TEST(it_is_not_allowed_beside_a_translated_connection_or_a_log) {
  Cluster translating([](PlaneOptions* options) {
    BePassive(options);
    options->flows.passes_all = false;
  });
  translating.Push(&translating.ingress, Make({.flags = kTcpSyn}));
  CHECK(translating.shared.direct_mac == 0);
  Cluster logging([](PlaneOptions* options) {
    BePassive(options);
    options->bypasses_log = false;
  });
  logging.Push(&logging.ingress, Data(false, 1));
  CHECK(logging.shared.direct_mac == 0);
}

TEST(a_report_counts_as_input_that_the_service_has_to_answer) {
  Cluster cluster;
  Bytes report = Data(false, 1);
  std::ranges::copy(Text("FALCON"), report.begin());
  cluster.Push(&cluster.egress, report);
  const PlaneSnapshot asked = cluster.Snapshot();
  CHECK(asked.frames_in == 1);
  CHECK(asked.flows.frames_from_guest == 0);
  CHECK(asked.flows.asked_since != 0);
  cluster.Push(&cluster.egress, Data(true, 1));
  CHECK(cluster.Snapshot().flows.asked_since == 0);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
