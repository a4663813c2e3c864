// Which broadcast and multicast frames enter the log.
#include "flow_fixture.h"
#include "vm/packet/cards.h"

namespace falcon::test {
namespace {

// The VM is host 1 and host 5.
FlowOptions Guarded() {
  FlowOptions options;
  options.vm_addresses = {HostAddress(false, 1), HostAddress(false, 5)};
  options.more_macs = {{2, 0, 0, 0, 1, 1}, {2, 0, 0, 0, 1, 2}};
  options.any_address = {2};
  return options;
}

struct Primary : Replica {
  explicit Primary(const FlowOptions& options) : Replica(7000, FlowRole::kPrimary, options) {}

  // How many of three such frames are logged.
  int Logged(const Bytes& frame) {
    int logged = 0;
    for (int i = 0; i < 3; ++i) {
      if (Admit(frame) != Admission::kPropose) continue;
      Deliver(frame);
      ++logged;
    }
    return logged;
  }
};

// Sender 0 is a probe.
Bytes Arp(uint8_t sender, uint8_t target, uint8_t mac = 10, uint16_t operation = 1) {
  Bytes frame = FromHex(
      "ffffffffffff0200000000000806"
      "0001080006040001"
      "0200000000000a090000"
      "0000000000000a090000");
  Store16(frame, 20, operation);
  frame[11] = frame[27] = std::byte{mac};
  frame[31] = std::byte{sender};
  frame[41] = std::byte{target};
  if (sender == 0) Store32(frame, 28, 0);
  return frame;
}

Bytes Padded(const char* hex) {
  Bytes frame = FromHex(hex);
  frame.resize(78);
  return frame;
}

Bytes Icmp6(uint8_t type, const Address& target = {}) {
  Bytes frame = Padded("3333ff00000102000000000a86dd6000000000183afffe80");
  frame[54] = std::byte{type};
  std::memcpy(frame.data() + 62, target.data(), target.size());
  return frame;
}

Bytes Ipv4Multicast(uint8_t protocol, uint8_t first_byte) {
  Bytes frame = Padded("01005e00000102000000000a08004500001c00000000010000000a090002e0000001");
  frame[23] = std::byte{protocol};
  frame[34] = std::byte{first_byte};
  return frame;
}

Bytes OnNic(size_t card, const Bytes& frame) {
  Bytes tagged(frame.size() + kCardTagBytes);
  (void)TagFrame(frame, card, tagged);
  return tagged;
}

TEST(arp_for_others_is_logged_only_when_the_senders_mac_is_new) {
  Primary r(Guarded());
  CHECK(r.Admit(Arp(2, 77)) == Admission::kPropose);  // but the log has no room
  CHECK(r.Logged(Arp(2, 77)) == 1);
  CHECK(r.Logged(Arp(2, 78)) == 0);
  CHECK(r.Logged(Arp(0, 77)) == 0);
  CHECK(r.Logged(Arp(2, 77, 11)) == 1);
  CHECK(r.Logged(Arp(2, 77, 10)) == 1);
  CHECK(r.Logged(OnNic(1, Arp(2, 77))) == 1);
  Bytes state;
  r.table->Save(&state, r.now);
  REQUIRE(r.table->Load(state, r.now).ok());
  CHECK(r.Logged(Arp(2, 77)) == 1);
}

TEST(the_senders_of_a_full_subnet_are_remembered) {
  Primary r(Guarded());
  for (const int expected : {1, 0}) {
    for (uint8_t host = 10; host < 255; ++host) CHECK(r.Logged(Arp(host, 9, host)) == expected);
  }
}

TEST(arp_that_may_concern_the_vm_is_always_logged) {
  Primary r(Guarded());
  CHECK(r.Logged(Arp(2, 1)) == 3);
  CHECK(r.Logged(Arp(2, 5)) == 3);
  CHECK(r.Logged(Arp(0, 1)) == 3);
  CHECK(r.Logged(Arp(2, 2)) == 3);
  CHECK(r.Logged(Arp(2, 77, 10, 2)) == 3);  // gratuitous
  CHECK(r.Logged(Arp(1, 77)) == 3);         // an address conflict
  CHECK(r.Logged(OnNic(1, Arp(2, 5))) == 3);
  CHECK(r.Logged(OnNic(2, Arp(2, 77))) == 3);
  CHECK(Primary(FlowOptions()).Logged(Arp(2, 77)) == 3);
}

TEST(solicitations_are_dropped_only_for_addresses_that_the_guest_may_not_use) {
  const Address own = HostAddress(true, 1), other = HostAddress(true, 77);
  FlowOptions options = Guarded();
  CHECK(Primary(options).Logged(Icmp6(135, other)) == 3);
  options.vm_addresses.push_back(own);
  Primary r(options);
  CHECK(r.Logged(Icmp6(135, other)) == 0);
  CHECK(r.Logged(Icmp6(135, own)) == 3);
  CHECK(r.Logged(Icmp6(135, {0xFE, 0x80, 1})) == 3);
  CHECK(r.Logged(Icmp6(136, other)) == 3);
}

TEST(frames_for_routers_are_dropped_unless_the_guest_may_be_one) {
  Primary r(Guarded());
  for (const Bytes& frame : {Icmp6(131), Icmp6(133), Icmp6(143), Ipv4Multicast(2, 0x22)})
    CHECK((r.Logged(frame) == 0 && r.Logged(OnNic(2, frame)) == 3));
  // MLD and IGMP queries, a router advertisement, UDP and VRRP.
  for (const Bytes& frame : {Icmp6(130), Ipv4Multicast(2, 0x11), Icmp6(134), Ipv4Multicast(17, 0),
                             Ipv4Multicast(112, 0)})
    CHECK(r.Logged(frame) == 3);
}

TEST(frames_for_switches_are_dropped_unless_the_guest_may_bridge_its_nics) {
  const Bytes stp = Padded("0180c200000002000000000a0026424203");
  const Bytes tagged_pvst = Padded("01000ccccccd02000000000a810000070032aaaa03");
  const Bytes lldp = Padded("0180c200000e02000000000a88cc");
  const Bytes eapol = Padded("0180c200000002000000000a888e");
  for (const FlowOptions& options : {Guarded(), FlowOptions()}) {
    Primary r(options);
    CHECK(r.Logged(stp) == 0);
    CHECK(r.Logged(tagged_pvst) == 0);
    CHECK(r.Logged(lldp) == 0);
    CHECK(r.Logged(eapol) == 3);
  }
  FlowOptions bridge = Guarded();
  bridge.vm_addresses.clear();
  CHECK(Primary(bridge).Logged(stp) == 3);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
