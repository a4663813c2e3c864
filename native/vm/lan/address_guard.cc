#include "vm/lan/address_guard.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "vm/packet/arp.h"

namespace falcon {
namespace {

constexpr size_t kSourceMacAt = 6;
constexpr uint8_t kRouterAdvertisement = 134;
constexpr uint8_t kNeighbourAdvertisement = 136;
constexpr uint8_t kRedirect = 137;
constexpr size_t kFlagsAt = 4;  // these behind the start of the ICMPv6 header
constexpr uint8_t kIsRouter = 0x80;
constexpr size_t kAdvertisedAt = 8;

bool IsUnspecified(const Address& address) {
  const size_t from = IsMappedIpv4(address) ? 12 : 0;
  return std::all_of(address.begin() + from, address.end(), [](uint8_t byte) { return byte == 0; });
}

bool IsOfLink(const Address& address) { return address[0] == 0xFE && (address[1] & 0xC0) == 0x80; }

}  // namespace

AddressGuard::AddressGuard(const CardMacs& macs, std::vector<Address> addresses,
                           std::vector<size_t> any)
    : macs_(macs), addresses_(std::move(addresses)), any_(std::move(any)) {
  for (const Address& address : addresses_) (IsMappedIpv4(address) ? v4_ : v6_) = true;
}

bool AddressGuard::IsOwn(const Address& address) const {
  const bool v4 = IsMappedIpv4(address);
  if (!(v4 ? v4_ : v6_) || IsUnspecified(address) || (!v4 && IsOfLink(address))) return true;
  return std::ranges::find(addresses_, address) != addresses_.end();
}

bool AddressGuard::AllowsAnyAddress(size_t card) const {
  return addresses_.empty() || std::ranges::find(any_, card) != any_.end();
}

bool AddressGuard::AllowsArp(Frame frame, size_t at) const {
  return frame.size() >= at + kArpBytes &&
         std::memcmp(frame.data() + at + kArpSenderMacAt, macs_.Of(frame).data(), sizeof(Mac)) ==
             0 &&
         IsOwn(Ipv4Address(frame.data() + at + kArpSenderAt));
}

bool AddressGuard::Allows(Frame frame, const Packet& packet) const {
  if (addresses_.empty()) return true;
  if (frame.size() < kSourceMacAt + sizeof(Mac) ||
      std::memcmp(frame.data() + kSourceMacAt, macs_.Of(frame).data(), sizeof(Mac)) != 0)
    return false;
  if (AllowsAnyAddress(CardOf(frame))) return true;
  // What is not understood here may be understood elsewhere.
  if (packet.kind == PacketKind::kMalformed || packet.ether_type == kEtherVlan ||
      packet.ether_type == kEtherVlanOuter)
    return false;
  if (packet.kind == PacketKind::kArp) return AllowsArp(frame, packet.link_bytes);
  if (packet.version == 0) return true;
  return IsOwn(packet.source) &&
         (packet.kind != PacketKind::kIcmp6 || AllowsIcmp6(frame, packet.payload_at));
}

// A guest is no router, and speaks for its own addresses.
bool AddressGuard::AllowsIcmp6(Frame frame, size_t at) const {
  if (frame.size() <= at) return true;
  const uint8_t type = Load8(frame, at);
  if (type == kRouterAdvertisement || type == kRedirect) return false;
  Address advertised{};  // one that is too short for it is believed by nobody
  if (type != kNeighbourAdvertisement || frame.size() < at + kAdvertisedAt + advertised.size())
    return true;
  std::memcpy(advertised.data(), frame.data() + at + kAdvertisedAt, advertised.size());
  return (Load8(frame, at + kFlagsAt) & kIsRouter) == 0 && IsOwn(advertised);
}

}  // namespace falcon
