// A guest that pretends to be others is not heard.
#include "vm/lan/address_guard.h"

#include "flow_fixture.h"

namespace falcon::test {
namespace {

FlowOptions With(std::vector<Address> addresses) {
  FlowOptions options;
  options.vm_addresses = std::move(addresses);
  return options;
}

// An announcement that 10.9.0.`host` is at `mac`, sent from `link`.
Bytes Announcement(const Mac& link, const Mac& mac, uint8_t host) {
  Bytes frame = FromHex(
      "ffffffffffff0200000000000806"
      "0001080006040001"
      "0200000000000a090000"
      "0000000000000a090000");
  std::memcpy(frame.data() + 6, link.data(), 6);
  std::memcpy(frame.data() + 22, mac.data(), 6);
  frame[31] = frame[41] = std::byte{host};
  if (host == 0) Store16(frame, 28, 0), Store16(frame, 30, 0);
  return frame;
}

// An IPv6 neighbour advertisement of fd00::`host`.
Bytes Advertisement(uint8_t host) {
  Bytes frame = FromHex(
      "333300000001"
      "525400000001"
      "86dd"
      "6000000000183aff");
  for (const uint8_t address : {uint8_t{1}, uint8_t{2}}) {
    const Address own = HostAddress(true, address);
    frame.insert(frame.end(), reinterpret_cast<const std::byte*>(own.begin()),
                 reinterpret_cast<const std::byte*>(own.end()));
  }
  const Bytes head = FromHex("8800000020000000");
  frame.insert(frame.end(), head.begin(), head.end());
  const Address claimed = HostAddress(true, host);
  frame.insert(frame.end(), reinterpret_cast<const std::byte*>(claimed.begin()),
               reinterpret_cast<const std::byte*>(claimed.end()));
  return frame;
}

size_t Heard(const FlowOptions& options, const Bytes& frame) {
  Replica r(7000, FlowRole::kPrimary, options);
  r.sink.expect_right_checksums = false;
  r.FromGuest(frame);
  CHECK(r.sink.wire.size() + r.table->counters().forged == 1);
  return r.sink.wire.size();
}

TEST(a_guest_speaks_for_itself_alone) {
  const FlowOptions own = With({HostAddress(false, 1)});
  const Bytes right = Make({.from_guest = true, .flags = kTcpSyn});
  Bytes other_mac = right, other_address = right;
  other_mac[11] = std::byte{9};
  other_address[29] = std::byte{9};
  CHECK(Heard(own, right) == 1);
  CHECK(Heard(own, other_mac) == 0);
  CHECK(Heard(own, other_address) == 0);
  CHECK(Heard(own, Announcement(kVmMac, kVmMac, 1)) == 1);
  CHECK(Heard(own, Announcement(kVmMac, kVmMac, 0)) == 1);  // asks whether an address is free
  CHECK(Heard(own, Announcement(kVmMac, kVmMac, 2)) == 0);
  CHECK(Heard(own, Announcement(kVmMac, kClientMac, 1)) == 0);
  CHECK(Heard(own, Announcement(kClientMac, kVmMac, 1)) == 0);
  Bytes tagged = Announcement(kVmMac, kVmMac, 2);
  const Bytes tag = FromHex("81000007");
  tagged.insert(tagged.begin() + 12, tag.begin(), tag.end());
  CHECK(Heard(own, tagged) == 0);
  Bytes hidden = Announcement(kVmMac, kVmMac, 2);  // behind more tags than are looked at
  for (int i = 0; i < 3; ++i) hidden.insert(hidden.begin() + 12, tag.begin(), tag.end());
  CHECK(Heard(own, hidden) == 0);
}

TEST(without_addresses_everything_leaves) {
  CHECK(Heard({}, Announcement(kVmMac, kVmMac, 2)) == 1);
  CHECK(Heard({}, Announcement(kClientMac, kVmMac, 1)) == 1);
}

TEST(ipv6_counts_if_an_address_of_it_is_given) {
  const Bytes segment = Make({.from_guest = true, .v6 = true, .flags = kTcpSyn});
  const FlowOptions v4 = With({HostAddress(false, 1)});
  const FlowOptions own = With({HostAddress(false, 1), HostAddress(true, 1)});
  const FlowOptions other = With({HostAddress(false, 1), HostAddress(true, 3)});
  CHECK(Heard(v4, segment) == 1);
  CHECK(Heard(own, segment) == 1);
  CHECK(Heard(other, segment) == 0);
  CHECK(Heard(v4, Advertisement(2)) == 1);
  CHECK(Heard(own, Advertisement(1)) == 1);
  CHECK(Heard(own, Advertisement(2)) == 0);
  Bytes router = Advertisement(1), gateway = Advertisement(1);
  router[58] |= std::byte{0x80};
  gateway[54] = std::byte{134};
  for (const FlowOptions& options : {v4, own})
    CHECK((Heard(options, router) == 0 && Heard(options, gateway) == 0));
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
