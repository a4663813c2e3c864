#include "vm/lan/stations.h"

#include <algorithm>
#include <cstring>
#include <tuple>
#include <utility>

#include "vm/packet/multicast.h"

namespace falcon {
namespace {

constexpr uint32_t kWithoutPriority = 0xFFFF0FFF;

auto KeyOf(const Station& station) { return std::tie(station.card, station.mac, station.tags); }

Station StationAt(Frame frame, size_t mac_at) {
  Station station{.card = static_cast<uint16_t>(CardOf(frame))};
  std::memcpy(station.mac.data(), frame.data() + mac_at, sizeof(Mac));
  return station;
}

}  // namespace

std::vector<std::byte> Tagged(std::vector<std::byte> frame, const Station& station) {
  const uint32_t card = station.card == 0 ? 0 : uint32_t{kEtherCard} << 16 | station.card;
  for (const uint32_t tag : {station.tags[1], station.tags[0], card}) {
    if (tag == 0) continue;
    frame.insert(frame.begin() + kMacsBytes, sizeof tag, std::byte{0});
    Store32(frame, kMacsBytes, tag);
  }
  return frame;
}

Station SenderOf(Frame frame, const Packet& packet) {
  Station station = StationAt(frame, sizeof(Mac));
  size_t at = kMacsBytes + (station.card == 0 ? 0 : kCardTagBytes);
  for (uint32_t& tag : station.tags) {
    if (at + kVlanTagBytes < packet.link_bytes) tag = Load32(frame, at) & kWithoutPriority;
    at += kVlanTagBytes;
  }
  return station;
}

Stations::Stations(CardMacs macs) : macs_(std::move(macs)) {
  stations_.reserve(kMax);
  sent_at_.reserve(kMax);
}

void Stations::Sent(Frame frame, const Packet& packet) {
  if (packet.kind == PacketKind::kMalformed) return;
  Station station = SenderOf(frame, packet);
  if (IsGroupReport(frame, packet))
    station.flags = packet.version == 4 ? Station::kIgmp : Station::kMld;
  const bool implied = station.flags == 0 && station.tags[0] == 0 && station.mac == macs_.Of(frame);
  if (!implied) Add(station);
}

void Stations::Add(const Station& station) {
  if ((station.mac[0] & 1) != 0 || station.card >= macs_.count()) return;
  size_t place = PlaceOf(station);
  if (place == stations_.size() || KeyOf(stations_[place]) != KeyOf(station)) {
    if (stations_.size() == kMax) {
      const auto oldest = std::ranges::min_element(sent_at_) - sent_at_.begin();
      stations_.erase(stations_.begin() + oldest);
      sent_at_.erase(sent_at_.begin() + oldest);
      ++evicted_;
      place = PlaceOf(station);
    }
    stations_.insert(stations_.begin() + static_cast<ptrdiff_t>(place), station);
    sent_at_.insert(sent_at_.begin() + static_cast<ptrdiff_t>(place), 0);
  }
  stations_[place].flags = (stations_[place].flags & ~Station::kAway) | station.flags;
  sent_at_[place] = ++clock_;
}

void Stations::Received(Frame frame, const Packet& packet) {
  if (stations_.empty() || packet.kind == PacketKind::kMalformed) return;
  const Station sender = SenderOf(frame, packet);
  const size_t place = PlaceOf(sender);
  if (place < stations_.size() && KeyOf(stations_[place]) == KeyOf(sender))
    stations_[place].flags |= Station::kAway;
}

void Stations::Clear() {
  stations_.clear();
  sent_at_.clear();
}

bool Stations::Has(Frame frame, size_t mac_at) const {
  const Station wanted = StationAt(frame, mac_at);
  const size_t place = PlaceOf(wanted);
  return place < stations_.size() && stations_[place].card == wanted.card &&
         stations_[place].mac == wanted.mac;
}

size_t Stations::PlaceOf(const Station& station) const {
  const auto place = std::ranges::lower_bound(stations_, KeyOf(station), {}, KeyOf);
  return static_cast<size_t>(place - stations_.begin());
}

void Stations::Load(std::span<const std::byte> bytes) {
  Clear();
  const size_t count = std::min(bytes.size() / sizeof(Station), kMax);
  for (size_t i = 0; i < count; ++i) {
    Station station;
    std::memcpy(&station, bytes.data() + i * sizeof station, sizeof station);
    Add(station);
  }
}

}  // namespace falcon
