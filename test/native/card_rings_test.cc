// Several network cards in one log: frames keep to their card, and one that takes nothing keeps
// nobody from what is theirs.
#include "vm/rings/card_rings.h"

#include <unistd.h>

#include "flow_fixture.h"

namespace falcon::test {
namespace {

constexpr Mac kSecondMac = {0x52, 0x54, 0, 0, 0, 9};

Bytes Plain(uint8_t number, size_t bytes = 60) {
  Bytes frame(bytes, std::byte{number});
  Store16(frame, kMacsBytes, kEtherArp);
  return frame;
}

Bytes Copied(Frame frame) { return {frame.begin(), frame.end()}; }

Bytes Tagged(const Bytes& frame, size_t card) {
  Bytes into(frame.size() + kCardTagBytes);
  return Copied(TagFrame(frame, card, into));
}

// The rings of a guest with two cards, and both ends of each.
struct Guest {
  Guest() {
    CHECK(rings.Make(size_t{1} << 19, 2).ok());
    ingress.Attach(rings, FALCON_RING_INGRESS);
    deliver.Attach(rings, FALCON_RING_DELIVER);
    for (VmRings* card = &rings; card != nullptr; card = card->next()) {
      heard.emplace_back().Attach(*card, FALCON_RING_DELIVER, card->to_falcond_fd());
      taps.emplace_back().Attach(*card, FALCON_RING_INGRESS, card->to_falcond_fd());
    }
  }
  Bytes Take(size_t card) {
    const Bytes frame = Copied(heard[card].Front());
    if (!frame.empty()) heard[card].Pop();
    heard[card].Release();
    return frame;
  }
  VmRings rings;
  CardConsumer ingress;
  CardProducer deliver;
  std::vector<RingConsumer> heard;
  std::vector<RingProducer> taps;
};

TEST(a_qemu_that_rewrites_the_layout_moves_no_access_out_of_a_ring) {
  Guest guest;
  FalconRing& ring = guest.rings.shm()->ring[FALCON_RING_DELIVER];
  ring.offset = ring.capacity = uint64_t{1} << 46;
  guest.rings.Restart();
  guest.deliver.Attach(guest.rings, FALCON_RING_DELIVER);
  CHECK(guest.deliver.Push(Plain(1)));
  CHECK(guest.Take(0) == Plain(1));
}

TEST(qemu_cannot_change_a_frame_that_is_being_parsed) {
  Guest guest;
  CHECK(guest.taps[0].Push(Plain(1)));
  const Frame frame = guest.ingress.Front();
  std::ranges::fill(guest.rings.bytes_of(FALCON_RING_INGRESS), std::byte{9});
  CHECK(Copied(frame) == Plain(1));
}

TEST(a_waiting_frame_that_qemu_has_shortened_fails_the_checkpoint) {
  Guest guest;
  CHECK(guest.deliver.Push(Tagged(Plain(1, 16), 1)));
  // Padded, a length of 9 takes the same room as one of 16.
  guest.rings.next()->bytes_of(FALCON_RING_DELIVER)[0] = std::byte{9};
  Bytes frames;
  CHECK(!guest.deliver.CopyWaiting(&frames));
}

TEST(qemu_cannot_shrink_the_memory) {
  const Guest guest;
  CHECK(ftruncate(guest.rings.memory_fd(), 0) != 0);
}

TEST(frames_keep_to_their_card) {
  Guest guest;
  for (const uint8_t number : {uint8_t{1}, uint8_t{2}}) {
    CHECK(guest.taps[0].Push(Plain(number)));
    CHECK(guest.taps[1].Push(Plain(static_cast<uint8_t>(number + 10))));
  }
  std::vector<Bytes> got;
  while (!guest.ingress.Front().empty()) {
    got.push_back(Copied(guest.ingress.Front()));
    guest.ingress.Pop();
  }
  const std::vector<Bytes> want = {Plain(1), Tagged(Plain(11), 1), Plain(2), Tagged(Plain(12), 1)};
  CHECK(got == want);
  for (const Bytes& frame : got) CHECK(guest.deliver.Push(frame));
  CHECK(guest.Take(0) == Plain(1));
  CHECK(guest.Take(0) == Plain(2));
  CHECK(guest.Take(0).empty());
  CHECK(guest.Take(1) == Plain(11));
  CHECK(guest.Take(1) == Plain(12));
  CHECK(guest.Take(1).empty());
  CHECK(!guest.deliver.Push(Tagged(Plain(1), 2)));  // there is no third one
}

TEST(a_network_cannot_say_which_card_it_is) {
  Guest guest;
  CHECK(guest.taps[0].Push(Tagged(Plain(1), 1)));
  CHECK(guest.taps[1].Push(Tagged(Plain(2), 0)));
  CHECK(guest.taps[1].Push(Plain(3, FALCON_FRAME_MAX_BYTES)));  // has no room for the tag
  CHECK(guest.taps[1].Push(Plain(4)));
  CHECK(Copied(guest.ingress.Front()) == Tagged(Plain(4), 1));
}

TEST(what_waits_is_copied_with_its_card) {
  Guest guest;
  const std::vector<Bytes> frames = {Plain(1), Tagged(Plain(2), 1), Tagged(Plain(3), 1)};
  for (const Bytes& frame : frames) CHECK(guest.deliver.Push(frame));
  Bytes state;
  CHECK(guest.deliver.CopyWaiting(&state));
  Bytes want;
  for (const Bytes& frame : frames) {
    const auto length = static_cast<uint32_t>(frame.size());
    const auto* bytes = reinterpret_cast<const std::byte*>(&length);
    want.insert(want.end(), bytes, bytes + sizeof length);
    want.insert(want.end(), frame.begin(), frame.end());
  }
  CHECK(state == want);
}

TEST(a_card_that_is_switched_off_keeps_nobody_waiting) {
  Guest guest;
  Nanoseconds now = kStart;
  guest.deliver.Look(now);
  int given = 0;
  while (!guest.deliver.IsFull())
    CHECK((guest.deliver.Push(Tagged(Plain(1), 1)) && ++given < 1000));
  CHECK(!guest.deliver.Empty());
  CHECK(guest.deliver.Push(Plain(2)));
  CHECK(guest.deliver.NextLook(now) <= now + CardProducer::kDeaf);
  now += CardProducer::kDeaf - 1;
  CHECK(guest.Take(0) == Plain(2));
  guest.deliver.Look(now);
  CHECK(guest.deliver.IsFull());
  now += 1;
  guest.deliver.Look(now);
  CHECK(!guest.deliver.IsFull());
  CHECK(guest.deliver.Empty());
  CHECK(!guest.deliver.Push(Tagged(Plain(1), 1)));
  CHECK(guest.deliver.Push(Plain(2)));
  // It is switched on again.
  CHECK(!guest.Take(1).empty());
  guest.deliver.Look(now);
  CHECK(!guest.deliver.Empty());
  CHECK(guest.deliver.Push(Tagged(Plain(1), 1)));
}

TEST(a_guest_that_takes_nothing_ends_every_wait) {
  for (const size_t cards : {1, 2}) {
    VmRings rings;
    REQUIRE(rings.Make(size_t{1} << 19, cards).ok());
    CardProducer deliver;
    deliver.Attach(rings, FALCON_RING_DELIVER);
    deliver.Look(kStart);
    while (!deliver.IsFull()) REQUIRE(deliver.Push(Plain(1)));
    deliver.Look(kStart + CardProducer::kDeaf / 2);
    CHECK(!deliver.Empty());
    // A failover ends. No frame is dropped yet: the guest may only stand still.
    deliver.Look(kStart + CardProducer::kDeaf);
    CHECK(deliver.Empty());
    CHECK(deliver.IsFull());
    deliver.Look(kStart + CardProducer::kDeafAlone);
    CHECK(!deliver.IsFull());
    CHECK(!deliver.Push(Plain(1)));
  }
}

// A connection by the second card: whatever is made of its frames has that card's address and tag.
TEST(a_connection_stays_on_its_card) {
  FlowOptions options;
  options.more_macs = {kSecondMac};
  options.lan_floods = true;
  Replica replica(70000, FlowRole::kPrimary, options);
  const auto by_second = [](Bytes frame, size_t own_mac_at) {
    std::memcpy(frame.data() + own_mac_at, kSecondMac.data(), 6);
    return Tagged(frame, 1);
  };
  Bytes normalised(kMaxFrameBytes);
  size_t length = 0;
  const Bytes syn = replica.Client(0, 0, kTcpSyn, {}, 64000, kSynOptions);
  // The first card's address is not one of the second network.
  CHECK(replica.table->Admit(Tagged(syn, 1), normalised, &length, replica.now) ==
        Admission::kNotForUs);
  CHECK(replica.table->Admit(by_second(syn, 0), normalised, &length, replica.now) ==
        Admission::kPropose);
  replica.Deliver(Copied(Frame(normalised).first(length)));
  replica.FromGuest(by_second(replica.Guest(0, 1, kTcpSyn | kTcpAck, {}, 64000, kSynOptions), 6));
  replica.Deliver(by_second(replica.Client(1, replica.iss + 1, kTcpAck), 0));
  replica.FromGuest(by_second(replica.Guest(1, 1, kTcpAck | kTcpPsh, "hello"), 6));
  replica.sink.Clear();
  replica.table->TakeOver(replica.now);
  CHECK(replica.sink.wire.size() == 1);
  const Bytes& again = replica.sink.wire[0];
  CHECK(CardOf(again) == 1);
  CHECK(std::memcmp(again.data() + 6, kSecondMac.data(), 6) == 0);
  CHECK(ParseFrame(again).PayloadBytes() == 5);
  // Who says the same on the first network has no part in it, and learns nothing.
  replica.sink.Clear();
  for (const uint8_t flags : {kTcpSyn, kTcpAck})
    CHECK(replica.table->Admit(replica.Client(1, replica.iss + 1, flags), normalised, &length,
                               replica.now) == Admission::kHold);
  CHECK(replica.sink.wire.empty());
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
