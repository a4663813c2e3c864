// Which of the guest's addresses are learnt from its frames, and how often each is reported.
#include "vm/lan/source_addresses.h"

#include "frame_builder.h"

namespace falcon::test {
namespace {

using Addresses = std::vector<Address>;

Bytes ArpFrom(const std::string& sender) {
  return FromHex("ffffffffffff52540000000108060001080006040001525400000001" + sender +
                 "0000000000000a090002");
}

TEST(each_source_of_tcp_is_reported_once_whatever_its_version_and_vlan) {
  SourceAddresses sources;
  for (int round = 0; round < 2; ++round) {
    sources.Sent(Make({.from_guest = true}));
    sources.Sent(Make({.from_guest = true, .v6 = true, .vlan_tags = 1, .vm_host = 7}));
  }
  CHECK(sources.TakeNew() == Addresses{HostAddress(false, kVmHost), HostAddress(true, 7)});
  sources.Sent(Make({.from_guest = true}));
  CHECK(sources.TakeNew().empty());
}

TEST(arp_names_an_address_unless_it_is_a_probe_or_is_truncated) {
  SourceAddresses sources;
  const Bytes other = ArpFrom("0a090006");
  sources.Sent(ArpFrom("00000000"));
  sources.Sent(Frame(other).first(other.size() - 1));
  sources.Sent(ArpFrom("0a090005"));
  CHECK(sources.TakeNew() == Addresses{HostAddress(false, 5)});
}

TEST(all_sources_of_a_router_are_reported_and_the_backlog_is_bounded) {
  SourceAddresses sources;
  const auto send_all = [&] {
    for (uint8_t host = 1; host <= 200; ++host)
      sources.Sent(Make({.from_guest = true, .vm_host = host}));
  };
  send_all();
  CHECK(sources.TakeNew().size() == 200);
  for (int round = 0; round < 10; ++round) send_all();
  CHECK(sources.TakeNew().size() == SourceAddresses::kPendingMax);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
