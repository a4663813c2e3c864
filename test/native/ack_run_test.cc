// Which ACKs of a burst reach the guest.
#include "vm/packet/ack_run.h"

#include "frame_builder.h"
#include "vm/rings/card_rings.h"

namespace {

using namespace falcon;
using namespace falcon::test;
using Frames = std::vector<Bytes>;

Bytes Ack(Seq ack, bool v6 = false) { return Make({.v6 = v6, .ack = ack, .flags = kTcpAck}); }

// What the guest receives of a burst and of the frames after it.
Frames Delivered(const Frames& burst, const Frames& after = {}) {
  VmRings rings;
  CHECK(rings.Make(1 << 19).ok());
  CardProducer producer;
  CardConsumer guest;
  producer.Attach(rings, FALCON_RING_DELIVER);
  guest.Attach(rings, FALCON_RING_DELIVER);
  producer.BeginBurst();
  for (const Bytes& frame : burst) CHECK(producer.Push(frame));
  producer.Ring();
  for (const Bytes& frame : after) CHECK(producer.Push(frame));
  Frames received;
  for (Frame frame = guest.Front(); !frame.empty(); frame = guest.Front()) {
    received.emplace_back(frame.begin(), frame.end());
    guest.Pop();
  }
  return received;
}

TEST(the_last_ack_of_a_run_is_delivered) {
  for (const bool v6 : {false, true})
    CHECK(Delivered({Ack(UINT32_MAX, v6), Ack(10, v6), Ack(20, v6)}) == Frames{Ack(20, v6)});
}

TEST(a_run_is_bounded) {
  const Frames expected = {Ack(60'000), Ack(120'000)};
  CHECK(Delivered({Ack(0), Ack(60'000), Ack(70'000), Ack(120'000)}) == expected);
}

TEST(nothing_is_kept_back_after_the_burst) {
  CHECK(Delivered({Ack(1)}, {Ack(2), Ack(3)}).size() == 3);
}

TEST(duplicate_and_reordered_acks_are_delivered) {
  const Frames frames = {Ack(10), Ack(10), Ack(10), Ack(10), Ack(5)};
  CHECK(Delivered(frames) == frames);
}

TEST(any_other_frame_ends_a_run_and_keeps_its_place) {
  constexpr uint8_t kEcnEcho = 0x40;
  Bytes congested = Ack(20);
  congested[kEthernetHeaderBytes + 1] = std::byte{3};
  const Frames others = {
      Make({.client_port = 1, .ack = 20, .flags = kTcpAck}),
      Make({.vm_port = 1, .ack = 20, .flags = kTcpAck}),
      Make({.client_host = 9, .ack = 20, .flags = kTcpAck}),
      Make({.vlan_tags = 1, .ack = 20, .flags = kTcpAck}),
      Make({.seq = 1, .ack = 20, .flags = kTcpAck}),
      Make({.ack = 20, .flags = kTcpAck | kTcpFin}),
      Make({.ack = 20, .flags = kTcpAck | kEcnEcho}),
      Make({.ack = 20, .flags = kTcpAck, .options = FromHex("050a0000002000000030")}),
      Make({.ack = 20, .flags = kTcpAck, .payload = Text("x")}),
      congested,
      Bytes(20),
  };
  for (const Bytes& other : others) {
    const Frames frames = {Ack(10), other, Ack(30)};
    CHECK(Delivered(frames) == frames);
  }
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
