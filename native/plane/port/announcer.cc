#include "plane/port/announcer.h"

#include <algorithm>
#include <cstring>
#include <limits>
#include <map>
#include <utility>

#include "vm/packet/arp.h"
#include "vm/packet/multicast.h"

namespace falcon {
namespace {

using Bytes = Announcer::Bytes;

constexpr Nanoseconds kFirstPause = 50 * kMillisecond;
// A switch may miss an announcement, and a firewall may open late. The NICs' own addresses are
// repeated until so many frames have arrived. Other addresses may be silent, and get so many
// rounds.
constexpr uint64_t kReachedEnough = 8;
constexpr uint32_t kStationRounds = 4;

constexpr size_t kMinFrameBytes = 60;
constexpr uint16_t kEtherRarp = 0x8035;
constexpr uint16_t kArpRequest = 1, kRarpRequest = 3;
constexpr size_t kOperationAt = 6, kTargetMacAt = 18;

// RARP without an address, and a gratuitous ARP request with one.
Bytes Announcement(const Mac& mac, uint32_t address) {
  Bytes frame(kMinFrameBytes);
  std::memset(frame.data(), 0xFF, sizeof mac);
  std::memcpy(&frame[sizeof mac], mac.data(), sizeof mac);
  Store16(frame, kMacsBytes, address == 0 ? kEtherRarp : kEtherArp);
  const auto arp = std::span(frame).subspan(kEthernetHeaderBytes);
  const uint8_t ethernet_and_ipv4[] = {0, 1, 8, 0, sizeof mac, sizeof address};
  std::memcpy(arp.data(), ethernet_and_ipv4, sizeof ethernet_and_ipv4);
  Store16(arp, kOperationAt, address == 0 ? kRarpRequest : kArpRequest);
  std::memcpy(&arp[kArpSenderMacAt], mac.data(), sizeof mac);
  if (address == 0) std::memcpy(&arp[kTargetMacAt], mac.data(), sizeof mac);
  for (const size_t at : {kArpSenderAt, kArpTargetAt})
    std::memcpy(&arp[at], &address, sizeof address);
  return frame;
}

}  // namespace

Announcer::Announcer(const PlaneOptions& options) : options_(&options) {}

void Announcer::Begin(Nanoseconds now) {
  rounds_ = 0;
  reached_ = 0;
  next_at_ = now;
}

std::vector<Bytes> Announcer::Poll(const Stations& stations, Nanoseconds now) {
  std::vector<Bytes> frames;
  if (now < next_at_) return frames;
  if (reached_ < kReachedEnough) AnnounceCards(&frames);
  for (const Station& station : stations.all()) {
    if (rounds_ < kStationRounds && (station.flags & Station::kAway) == 0)
      frames.push_back(Tagged(Announcement(station.mac, 0), station));
  }
  if (rounds_ == 0 || rounds_ == kStationRounds - 1) AskForGroups(stations);
  next_at_ = now + std::min(kFirstPause << std::min(rounds_++, 16U), kSecond);
  if (rounds_ >= kStationRounds && reached_ >= kReachedEnough)
    next_at_ = std::numeric_limits<Nanoseconds>::max();
  return frames;
}

void Announcer::AnnounceCards(std::vector<Bytes>* frames) const {
  const CardMacs macs(options_->flows.vm_mac, options_->flows.more_macs);
  for (size_t card = 0; card < options_->announced.size(); ++card) {
    const Station station{.card = static_cast<uint16_t>(card), .mac = macs.OfCard(card)};
    frames->push_back(Tagged(Announcement(station.mac, 0), station));
    if (const uint32_t address = options_->announced[card]; address != 0)
      frames->push_back(Tagged(Announcement(station.mac, address), station));
  }
}

void Announcer::AskForGroups(const Stations& stations) {
  std::map<std::pair<uint16_t, decltype(Station::tags)>, uint32_t> vlans;
  for (const Station& station : stations.all())
    vlans[{station.card, station.tags}] |= station.flags;
  queries_.clear();
  for (const auto& [vlan, flags] : vlans) {
    const Station place{.card = vlan.first, .tags = vlan.second};
    if ((flags & Station::kIgmp) != 0) queries_.push_back(Tagged(IgmpQuery(), place));
    if ((flags & Station::kMld) != 0) queries_.push_back(Tagged(MldQuery(), place));
  }
}

}  // namespace falcon
