#include "plane/port/lan_probe.h"

#include <algorithm>
#include <cstring>

#include "vm/packet/arp.h"
#include "vm/packet/packet.h"

namespace falcon {
namespace {

// A member's MAC address: this locally administered byte, the cluster's id, then card and member.
constexpr uint8_t kFirstByte = 0x06;
constexpr size_t kPrefixBytes = 5;
constexpr size_t kMacBytes = 6;

constexpr std::array<uint8_t, kArpSenderMacAt> kArpRequest = {0, 1, 8, 0, 6, 4, 0, 1};

// Switches that inspect ARP disable a port at about 15 packets a second.
constexpr size_t kAskedAtOnce = 2;
// A beacon lists its sender's neighbours, each a MAC and an IPv4 address. A member that has just
// started may see no ARP packet for hours.
constexpr size_t kListedBytes = kMacBytes + sizeof(uint32_t);

size_t TypeAt(size_t card) { return kMacsBytes + (card == 0 ? 0 : kCardTagBytes); }

bool IsOtherHost(const Mac& mac, uint32_t address, const LanProbeOptions& options) {
  const bool multicast = (mac[0] & 1U) != 0;
  return address != 0 && !multicast && std::ranges::count(options.host_addresses, address) == 0;
}

}  // namespace

LanProbe::LanProbe(const PlaneOptions& options, WireSink* wire)
    : options_(options.lan_probe),
      self_(options.self),
      vm_macs_(options.flows.vm_mac, options.flows.more_macs),
      wire_(wire),
      cards_(1 + options.flows.more_macs.size()) {}

void LanProbe::Set(uint32_t members, bool asks) {
  members_ = members;
  asks_ = asks;
  next_at_ = 0;
}

Mac LanProbe::MacOf(size_t member, size_t card) const {
  Mac mac{kFirstByte};
  std::memcpy(&mac[1], &options_.cluster_id, sizeof options_.cluster_id);
  mac[kPrefixBytes] = static_cast<uint8_t>(card * kMaxMembers + member);
  return mac;
}

LanProbe::Bytes LanProbe::Header(const Mac& to, size_t card, uint16_t type) const {
  Bytes frame(kFrameBytes);
  std::memcpy(frame.data(), to.data(), kMacBytes);
  std::memcpy(&frame[kMacBytes], MacOf(self_, card).data(), kMacBytes);
  Store16(frame, kMacsBytes, type);
  return frame;
}

void LanProbe::Send(std::span<const Station> stations, Nanoseconds now) {
  static_assert(kEthernetHeaderBytes + kNeighboursKept * kListedBytes <= kFrameBytes);
  next_at_ = now + options_.interval;
  for (size_t card = 0; card < cards_.size(); ++card) {
    const auto tagged = std::ranges::find_if(
        stations, [card](const Station& one) { return one.card == card && one.tags[0] != 0; });
    Station& vlan = cards_[card].vlan;
    if (tagged != stations.end()) vlan = *tagged;
    const std::vector<Neighbour>& neighbours = cards_[card].neighbours;
    for (size_t member = 0; member < kMaxMembers; ++member) {
      if ((members_ >> member & 1U) == 0) continue;
      Bytes beacon = Header(MacOf(member, card), card, kEtherBeacon);
      size_t at = kEthernetHeaderBytes;
      for (const Neighbour& neighbour : neighbours) {
        std::memcpy(&beacon[at], neighbour.mac.data(), kMacBytes);
        std::memcpy(&beacon[at + kMacBytes], &neighbour.address, sizeof neighbour.address);
        at += kListedBytes;
      }
      Write(beacon, card);
      if (vlan.tags[0] != 0) wire_->Write(Tagged(beacon, vlan));
    }
    if (!asks_) continue;
    const size_t first = static_cast<size_t>(now / options_.interval) * kAskedAtOnce;
    for (size_t i = 0; i < std::min(kAskedAtOnce, neighbours.size()); ++i)
      Ask(neighbours[(first + i) % neighbours.size()], card);
  }
}

// The sender's address is 0.0.0.0, so the neighbour's ARP cache does not change.
void LanProbe::Ask(const Neighbour& neighbour, size_t card) {
  Bytes frame = Header(neighbour.mac, card, kEtherArp);
  std::byte* arp = &frame[kEthernetHeaderBytes];
  std::memcpy(arp, kArpRequest.data(), kArpRequest.size());
  std::memcpy(arp + kArpSenderMacAt, MacOf(self_, card).data(), kMacBytes);
  std::memcpy(arp + kArpTargetAt, &neighbour.address, sizeof neighbour.address);
  Write(frame, card);
}

// A frame that cannot be written is missed by its receiver, which is the result.
void LanProbe::Write(const Bytes& frame, size_t card) {
  wire_->Write(Tagged(frame, {.card = static_cast<uint16_t>(card)}));
}

bool LanProbe::Take(Frame frame, Nanoseconds now) {
  const size_t card = CardOf(frame);
  if (card >= cards_.size() || frame.size() < TypeAt(card) + sizeof(uint16_t)) return false;
  const Mac own = MacOf(self_, card);
  if (std::memcmp(frame.data(), own.data(), kPrefixBytes) != 0) {
    Learn(frame);
    return false;
  }
  // A bridge that floods also shows what is meant for other members.
  if (std::memcmp(frame.data(), own.data(), kMacBytes) != 0) return true;
  const Packet packet = ParseFrame(frame);
  if (packet.kind == PacketKind::kMalformed) return true;
  const size_t sender = static_cast<size_t>(frame[kMacsBytes - 1]) % kMaxMembers;
  if (packet.ether_type == kEtherArp) cards_[card].answered_at = now;
  if (packet.ether_type != kEtherBeacon) return true;
  cards_[card].heard_at[sender] = now;
  if (const Station from = SenderOf(frame, packet); from.tags[0] != 0) cards_[card].vlan = from;
  std::vector<Neighbour>& known = cards_[card].neighbours;
  for (size_t at = packet.link_bytes;
       at + kListedBytes <= frame.size() && known.size() < kNeighboursKept; at += kListedBytes) {
    Neighbour listed{};
    std::memcpy(listed.mac.data(), &frame[at], kMacBytes);
    std::memcpy(&listed.address, &frame[at + kMacBytes], sizeof listed.address);
    const bool is_new = std::ranges::count(known, listed.address, &Neighbour::address) == 0;
    if (is_new && IsOtherHost(listed.mac, listed.address, options_)) known.push_back(listed);
  }
  return true;
}

void LanProbe::Learn(Frame frame) {
  const size_t card = CardOf(frame);
  const size_t arp_at = TypeAt(card) + sizeof(uint16_t);
  if (card >= cards_.size() || frame.size() < arp_at + kArpBytes) return;
  if (Load16(frame, TypeAt(card)) != kEtherArp) return;
  Neighbour sender{};
  std::memcpy(sender.mac.data(), &frame[arp_at + kArpSenderMacAt], kMacBytes);
  std::memcpy(&sender.address, &frame[arp_at + kArpSenderAt], sizeof sender.address);
  if (!IsOtherHost(sender.mac, sender.address, options_) || vm_macs_.Has(sender.mac)) return;
  std::vector<Neighbour>& known = cards_[card].neighbours;
  std::erase_if(known, [&](const Neighbour& one) { return one.address == sender.address; });
  if (known.size() == kNeighboursKept) known.erase(known.begin());
  known.push_back(sender);
}

void LanProbe::FillSnapshot(LanSnapshot* snapshot) const {
  snapshot->heard_at = cards_[0].heard_at;
  Nanoseconds answered_at = -1;
  for (const Card& card : cards_) {
    for (size_t member = 0; member < kMaxMembers; ++member)
      snapshot->heard_at[member] = std::min(snapshot->heard_at[member], card.heard_at[member]);
    if (!card.neighbours.empty() && (answered_at < 0 || card.answered_at < answered_at))
      answered_at = card.answered_at;
  }
  snapshot->answered_at = std::max<Nanoseconds>(answered_at, 0);
}

}  // namespace falcon
