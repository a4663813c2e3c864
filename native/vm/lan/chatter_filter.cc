#include "vm/lan/chatter_filter.h"

#include <algorithm>
#include <array>
#include <cstring>

#include "vm/packet/multicast.h"

namespace falcon {
namespace {

// All hosts of a LAN send ARP requests, not only those that the guest talks to.
constexpr size_t kSendersPerNeighbour = 16;

constexpr uint16_t kMaxEtherLength = 1500;  // up to here the type field is a length (LLC)
constexpr uint16_t kEtherLldp = 0x88CC;
constexpr std::array<Mac, 4> kSwitchGroups = {{
    {0x01, 0x80, 0xC2, 0x00, 0x00, 0x00},  // spanning tree
    {0x01, 0x80, 0xC2, 0x00, 0x00, 0x08},  // spanning tree of provider bridges
    {0x01, 0x00, 0x0C, 0xCC, 0xCC, 0xCC},  // CDP, VTP, DTP, UDLD
    {0x01, 0x00, 0x0C, 0xCC, 0xCC, 0xCD},  // per-VLAN spanning tree
}};

bool IsForSwitches(Frame frame, const Packet& packet) {
  return packet.ether_type <= kMaxEtherLength &&
         std::ranges::any_of(kSwitchGroups, [frame](const Mac& group) {
           return std::memcmp(frame.data(), group.data(), group.size()) == 0;
         });
}

// Router solicitations, and the multicast membership reports of other hosts. Queries are not among
// them: a snooping switch stops forwarding to a guest that does not answer.
bool IsForRouters(Frame frame, const Packet& packet) {
  constexpr uint8_t kRouterSolicitation = 133;
  return IsGroupReport(frame, packet) ||
         (packet.kind == PacketKind::kIcmp6 && packet.payload_at < packet.end &&
          Load8(frame, packet.payload_at) == kRouterSolicitation);
}

}  // namespace

ChatterFilter::ChatterFilter(const FlowOptions& options, const CardMacs& macs,
                             const AddressGuard* guard)
    : guard_(guard),
      may_bridge_(guard->AllowsAnyMac() && !options.more_macs.empty()),
      delivered_(kSendersPerNeighbour * options.max_neighbours, options.hash_seed, macs) {}

bool ChatterFilter::Drops(Frame frame, const Packet& packet) const {
  if (packet.ether_type == kEtherLldp) return true;
  if (IsForSwitches(frame, packet)) return !may_bridge_;
  if (IsForRouters(frame, packet)) return !guard_->AllowsAnyAddress(CardOf(frame));
  const auto query = ReadAddressQuery(frame, packet);
  return query.has_value() && DropsQuery(frame, packet, *query);
}

bool ChatterFilter::DropsQuery(Frame frame, const Packet& packet, const AddressQuery& query) const {
  const size_t card = CardOf(frame);
  if (guard_->AllowsAddress(card, query.target)) return false;
  // A host discards a solicitation for another's address, but updates its cache from any ARP.
  if (packet.kind != PacketKind::kArp || !query.sender.has_value()) return true;
  const bool gratuitous = *query.sender == query.target;
  const bool conflict = guard_->AllowsAddress(card, *query.sender);
  if (gratuitous || conflict) return false;
  const Neighbours::Entry* known = delivered_.Find(frame, *query.sender);
  return known != nullptr && known->mac == query.sender_mac;
}

}  // namespace falcon
