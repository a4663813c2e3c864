// The guest's further MAC addresses, VLANs and groups: what is admitted, and what is announced.
#include "vm/lan/stations.h"

#include "flow_fixture.h"
#include "plane/port/announcer.h"
#include "vm/packet/multicast.h"

namespace falcon::test {
namespace {

constexpr Mac kVirtualMac = {0, 0, 0x5E, 0, 1, 7};
const Bytes kIgmpReport = FromHex(
    "01005e0000165254000000010800"
    "46c00028000040000102f9f00a090001e000001694040000"
    "2200e9fb0000000104000000ef010101");

Bytes WithMac(Bytes frame, size_t at, const Mac& mac) {
  std::memcpy(&frame[at], mac.data(), mac.size());
  return frame;
}
Bytes From(const Mac& mac, const Bytes& frame) { return WithMac(frame, sizeof mac, mac); }
Bytes To(const Mac& mac, const Bytes& frame) { return WithMac(frame, 0, mac); }

// What a new primary does with the stations of `old`, once clients reach it.
struct Successor {
  explicit Successor(Replica& old) {
    std::memcpy(options.flows.vm_mac, kVmMac.data(), kVmMac.size());
    stations.Load(old.table->stations().bytes());
    announcer.Begin(kStart);
    for (int i = 0; i < 8; ++i) announcer.Reached();
  }

  PlaneOptions options;
  Stations stations{CardMacs(kVmMac.data(), {})};
  Announcer announcer{options};
};

TEST(frames_for_a_mac_address_are_admitted_once_the_guest_uses_it) {
  FlowOptions options;
  options.synchronised = true;
  Replica primary(7000, FlowRole::kPrimary, options);
  const Bytes syn = To(kVirtualMac, primary.Client(0, 0, kTcpSyn, "untouched"));
  CHECK(primary.Admit(syn) == Admission::kNotForUs);
  primary.FromGuest(From(kVirtualMac, primary.Guest(0, 0, kTcpAck)));
  Bytes logged;
  CHECK(primary.Admit(syn, &logged) == Admission::kPropose);
  primary.Deliver(logged);
  CHECK(primary.sink.guest.back() == syn);
  CHECK(primary.table->counters().flows == 0);
}

TEST(the_source_address_filter_keeps_other_mac_addresses_out) {
  FlowOptions options;
  options.vm_addresses = {HostAddress(false, 1)};
  Replica primary(7000, FlowRole::kPrimary, options);
  primary.FromGuest(From(kVirtualMac, primary.Guest(0, 0, kTcpAck)));
  CHECK(primary.sink.wire.empty());
  CHECK(primary.table->stations().all().empty());
}

TEST(a_bridge_gets_unknown_destinations_unless_the_lan_floods) {
  for (const bool floods : {false, true}) {
    FlowOptions options;
    options.more_macs = {{2, 0, 0, 0, 1, 1}};
    options.lan_floods = floods;
    Replica primary(7000, FlowRole::kPrimary, options);
    const Bytes frame = To(kVirtualMac, primary.Client(1, 1, kTcpAck));
    CHECK((primary.Admit(frame) == Admission::kPropose) != floods);
  }
}

TEST(each_address_is_announced_in_its_vlan_four_times) {
  Replica old(7000, FlowRole::kPrimary);
  old.FromGuest(old.Guest(0, 0, kTcpAck));
  old.FromGuest(From(kVirtualMac, old.Guest(0, 0, kTcpAck)));
  old.vlan_tags = 2;
  old.FromGuest(old.Guest(0, 0, kTcpAck));
  Successor next(old);
  std::vector<Bytes> heads;
  for (Nanoseconds now = kStart; now < kStart + 5 * kSecond; now += 10 * kMillisecond) {
    for (const Bytes& frame : next.announcer.Poll(next.stations, now)) {
      CHECK(now < kStart + kSecond);
      heads.emplace_back(
          frame.begin(),
          frame.begin() + std::ssize(Frame(frame).first(ParseFrame(frame).link_bytes)));
    }
  }
  CHECK(heads.size() == 8);
  CHECK(next.announcer.queries().empty());
  CHECK(std::ranges::count(heads, FromHex("ffffffffffff00005e0001078035")) == 4);
  CHECK(std::ranges::count(heads, FromHex("ffffffffffff52540000000188a80007810000078035")) == 4);
}

TEST(an_address_that_another_machine_has_taken_over_is_not_announced) {
  Replica old(7000, FlowRole::kPrimary);
  old.FromGuest(From(kVirtualMac, old.Guest(0, 0, kTcpAck)));
  old.Deliver(From(kVirtualMac, old.Client(1, 1, kTcpAck)));
  Successor away(old);
  CHECK(away.announcer.Poll(away.stations, kStart).empty());
  old.FromGuest(From(kVirtualMac, old.Guest(0, 0, kTcpAck)));
  Successor back(old);
  CHECK(back.announcer.Poll(back.stations, kStart).size() == 1);
}

TEST(a_guest_that_has_reported_groups_is_asked_for_them) {
  Replica old(7000, FlowRole::kPrimary);
  old.FromGuest(kIgmpReport);
  Successor next(old);
  (void)next.announcer.Poll(next.stations, kStart);
  CHECK(next.announcer.queries() == std::deque{IgmpQuery()});
  const Bytes query = IgmpQuery();
  CHECK(FoldSum(SumBytes(Frame(query).subspan(14, 24))) == 0xFFFF);
  CHECK(FoldSum(SumBytes(Frame(query).subspan(38))) == 0xFFFF);
  CHECK(!IsGroupReport(query, ParseFrame(query)));
}

TEST(a_full_table_forgets_the_address_that_was_silent_longest) {
  Replica primary(7000, FlowRole::kPrimary);
  const Bytes frame = primary.Guest(0, 0, kTcpAck);
  const auto mac = [](size_t i) {
    return Mac{2, 1, 0, 0, static_cast<uint8_t>(i >> 8), static_cast<uint8_t>(i)};
  };
  for (size_t i = 0; i <= Stations::kMax; ++i) {
    primary.FromGuest(From(mac(i), frame));
    primary.FromGuest(From(mac(0), frame));
  }
  const Stations& stations = primary.table->stations();
  CHECK(stations.all().size() == Stations::kMax);
  CHECK(stations.evicted() == 1);
  CHECK(stations.HasDestination(To(mac(0), frame)));
  CHECK(!stations.HasDestination(To(mac(1), frame)));
}

TEST(stations_of_a_nic_that_the_vm_lacks_are_not_loaded) {
  const Station station{.card = 1, .mac = kVirtualMac};
  Stations stations(CardMacs(kVmMac.data(), {}));
  stations.Load(std::as_bytes(std::span(&station, 1)));
  CHECK(stations.all().empty());
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
