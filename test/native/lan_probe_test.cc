// Beacons between members, and ARP probes to neighbours.
#include "plane/port/lan_probe.h"

#include <cstring>
#include <set>
#include <utility>

#include "check.h"
#include "vm/packet/packet.h"

namespace {

using namespace falcon;
using Bytes = std::vector<std::byte>;

constexpr uint32_t kHostAddress = 7;
constexpr Mac kVmMac = {0x52, 0x54, 0, 0, 0, 1};
constexpr Mac kNeighbourMac = {0x02, 0, 0, 0, 0, 9};

PlaneOptions OptionsOf(PeerId self, size_t cards, uint32_t cluster_id) {
  PlaneOptions options;
  options.self = self;
  options.lan_probe = {.cluster_id = cluster_id, .host_addresses = {kHostAddress}};
  std::memcpy(options.flows.vm_mac, kVmMac.data(), kVmMac.size());
  options.flows.more_macs.resize(cards - 1);
  return options;
}

struct Member final : WireSink {
  explicit Member(PeerId self, size_t cards = 1, uint32_t cluster_id = 5)
      : probe(OptionsOf(self, cards, cluster_id), this) {}
  bool Write(Frame frame) override {
    sent.emplace_back(frame.begin(), frame.end());
    return true;
  }
  std::vector<Bytes> Send(uint32_t members, bool asks) {
    probe.Set(members, asks);
    probe.Poll(stations, kSecond);
    return std::exchange(sent, {});
  }
  [[nodiscard]] LanSnapshot seen() const {
    LanSnapshot snapshot;
    probe.FillSnapshot(&snapshot);
    return snapshot;
  }
  LanProbe probe;
  std::vector<Bytes> sent;
  std::vector<Station> stations;
};

Bytes ArpFrom(const Mac& mac, uint32_t address) {
  Bytes frame(60);
  Store16(frame, kMacsBytes, kEtherArp);
  std::memcpy(&frame[22], mac.data(), mac.size());
  std::memcpy(&frame[28], &address, sizeof address);
  return frame;
}

TEST(a_beacon_counts_for_its_receiver_alone) {
  Member sender(1);
  Member receiver(2);
  Member bystander(0);
  Member stranger(2, 1, 6);
  const std::vector<Bytes> beacons = sender.Send(1U << 2, false);
  REQUIRE(beacons.size() == 1);
  CHECK(receiver.probe.Take(beacons[0], 9));
  CHECK(receiver.seen().heard_at[1] == 9);
  CHECK(bystander.probe.Take(beacons[0], 9));
  CHECK(bystander.seen().heard_at[1] == 0);
  CHECK(!stranger.probe.Take(beacons[0], 9));
  CHECK(stranger.seen().heard_at[1] == 0);
  CHECK(sender.Send(0, true).empty());
}

TEST(a_member_is_heard_when_all_of_its_nics_are) {
  Member sender(1, 2);
  Member receiver(0, 2);
  const std::vector<Bytes> beacons = sender.Send(1, false);
  REQUIRE(beacons.size() == 2);
  CHECK(receiver.probe.Take(beacons[0], 8));
  CHECK(receiver.seen().heard_at[1] == 0);
  CHECK(receiver.probe.Take(beacons[1], 9));
  CHECK(receiver.seen().heard_at[1] == 8);
}

TEST(beacons_cross_a_trunk_that_drops_untagged_frames) {
  constexpr uint32_t kVlan10 = 0x8100000A;
  Member primary(1);
  Member backup(0);
  primary.stations = {{.mac = kVmMac}, {.mac = kVmMac, .tags = {kVlan10}}};
  const std::vector<Bytes> beacons = primary.Send(1, false);
  REQUIRE(beacons.size() == 2);
  REQUIRE(Load32(beacons[1], kMacsBytes) == kVlan10);
  CHECK(backup.probe.Take(beacons[1], 9));
  CHECK(backup.seen().heard_at[1] == 9);
  const std::vector<Bytes> replies = backup.Send(1U << 1, false);
  REQUIRE(replies.size() == 2);
  REQUIRE(Load32(replies[1], kMacsBytes) == kVlan10);
  CHECK(primary.probe.Take(replies[1], 9));
  CHECK(primary.seen().heard_at[0] == 9);
}

TEST(only_other_hosts_are_asked) {
  Member member(0);
  for (const Bytes& frame : {ArpFrom(kNeighbourMac, 3), ArpFrom(kNeighbourMac, kHostAddress),
                             ArpFrom(kNeighbourMac, 0), ArpFrom(kVmMac, 4)})
    CHECK(!member.probe.Take(frame, 1));
  CHECK(member.Send(1U << 1, false).size() == 1);
  const std::vector<Bytes> sent = member.Send(1U << 1, true);
  REQUIRE(sent.size() == 2);
  const Bytes& question = sent[1];
  CHECK(std::memcmp(question.data(), kNeighbourMac.data(), kNeighbourMac.size()) == 0);
  CHECK(question[28] == std::byte{0});
  CHECK(question[38] == std::byte{3});
  Bytes reply = ArpFrom(kNeighbourMac, 3);
  std::memcpy(reply.data(), &question[6], 6);
  CHECK(member.seen().answered_at == 0);
  CHECK(member.probe.Take(reply, 9));
  CHECK(member.seen().answered_at == 9);
}

TEST(a_beacon_passes_neighbours_on) {
  Member old_hand(0);
  Member newcomer(1);
  CHECK(!old_hand.probe.Take(ArpFrom(kNeighbourMac, 3), 1));
  const Bytes beacon = old_hand.Send(1U << 1, false).at(0);
  CHECK(newcomer.probe.Take(beacon, 2));
  CHECK(newcomer.probe.Take(beacon, 3));
  const std::vector<Bytes> sent = newcomer.Send(1U << 0, true);
  REQUIRE(sent.size() == 2);
  CHECK(std::memcmp(sent[1].data(), kNeighbourMac.data(), kNeighbourMac.size()) == 0);
  CHECK(sent[1][38] == std::byte{3});
}

TEST(two_neighbours_are_asked_at_a_time) {
  Member member(0);
  for (uint32_t address = 1; address <= 4; ++address)
    CHECK(!member.probe.Take(ArpFrom(kNeighbourMac, address), 1));
  member.probe.Set(1U << 1, true);
  member.probe.Poll({}, kSecond);
  CHECK(member.sent.size() == 3);
  member.probe.Poll({}, kSecond + LanProbeOptions().interval);
  REQUIRE(member.sent.size() == 6);
  std::set<std::byte> asked;
  for (const size_t at : {1U, 2U, 4U, 5U}) asked.insert(member.sent[at][38]);
  CHECK(asked.size() == 4);
}

TEST(a_frame_that_is_cut_short_is_passed_on) {
  Member member(0);
  const Bytes frame = ArpFrom(kNeighbourMac, 3);
  for (size_t bytes = 0; bytes < 42; ++bytes)
    CHECK(!member.probe.Take(Frame(frame).first(bytes), 1));
  CHECK(member.Send(1U << 1, true).size() == 1);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
