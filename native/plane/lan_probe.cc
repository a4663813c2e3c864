#include "plane/lan_probe.h"

#include <algorithm>
#include <cstring>

#include "vm/packet.h"

namespace falcon {
namespace {

// A member's MAC address: this locally administered byte, the cluster's id, then card and member.
constexpr uint8_t kFirstByte = 0x06;
constexpr size_t kPrefixBytes = 5;
constexpr size_t kMacBytes = 6;

// Offsets in an ARP packet for Ethernet and IPv4.
constexpr size_t kArpSenderMac = 8;
constexpr size_t kArpSenderAddress = 14;
constexpr size_t kArpTargetAddress = 24;
constexpr size_t kArpBytes = 28;
constexpr std::array<uint8_t, kArpSenderMac> kArpRequest = {0, 1, 8, 0, 6, 4, 0, 1};

size_t TypeAt(size_t card) { return kMacsBytes + (card == 0 ? 0 : kCardTagBytes); }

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
  Bytes frame{};
  std::memcpy(frame.data(), to.data(), kMacBytes);
  std::memcpy(&frame[kMacBytes], MacOf(self_, card).data(), kMacBytes);
  Store16(frame, kMacsBytes, type);
  return frame;
}

void LanProbe::Send(Nanoseconds now) {
  next_at_ = now + options_.interval;
  for (size_t card = 0; card < cards_.size(); ++card) {
    for (size_t member = 0; member < kMaxMembers; ++member) {
      if ((members_ >> member & 1U) != 0)
        Write(Header(MacOf(member, card), card, kEtherBeacon), card);
    }
    if (!asks_) continue;
    for (const Neighbour& neighbour : cards_[card].neighbours) Ask(neighbour, card);
  }
}

// The sender's address is 0.0.0.0, so the neighbour's ARP cache does not change.
void LanProbe::Ask(const Neighbour& neighbour, size_t card) {
  Bytes frame = Header(neighbour.mac, card, kEtherArp);
  std::byte* arp = &frame[kEthernetHeaderBytes];
  std::memcpy(arp, kArpRequest.data(), kArpRequest.size());
  std::memcpy(arp + kArpSenderMac, MacOf(self_, card).data(), kMacBytes);
  std::memcpy(arp + kArpTargetAddress, &neighbour.address, sizeof neighbour.address);
  Write(frame, card);
}

// A frame that cannot be written is missed by its receiver, which is the result.
void LanProbe::Write(const Bytes& frame, size_t card) {
  std::array<std::byte, kFrameBytes + kCardTagBytes> tagged{};
  wire_->Write(card == 0 ? Frame(frame) : TagFrame(frame, card, tagged));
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
  const uint16_t type = Load16(frame, TypeAt(card));
  const size_t sender = static_cast<size_t>(frame[kMacsBytes - 1]) % kMaxMembers;
  if (type == kEtherBeacon) cards_[card].heard_at[sender] = now;
  if (type == kEtherArp) cards_[card].answered_at = now;
  return true;
}

void LanProbe::Learn(Frame frame) {
  const size_t card = CardOf(frame);
  const size_t arp_at = TypeAt(card) + sizeof(uint16_t);
  if (card >= cards_.size() || frame.size() < arp_at + kArpBytes) return;
  if (Load16(frame, TypeAt(card)) != kEtherArp) return;
  Neighbour sender{};
  std::memcpy(sender.mac.data(), &frame[arp_at + kArpSenderMac], kMacBytes);
  std::memcpy(&sender.address, &frame[arp_at + kArpSenderAddress], sizeof sender.address);
  const bool local = std::ranges::count(options_.host_addresses, sender.address) > 0;
  const bool multicast = (sender.mac[0] & 1U) != 0;
  if (sender.address == 0 || local || multicast || vm_macs_.Has(sender.mac)) return;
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
