// What the LAN's switches know of the guest: the MAC addresses that it sends from, by NIC and VLAN,
// and where it has joined multicast groups. All of that has to move to a new primary's port.
#pragma once

#include <array>
#include <cstdint>
#include <span>
#include <vector>

#include "vm/packet/cards.h"

namespace falcon {

// Checkpoints carry it as these bytes.
struct Station {
  static constexpr uint32_t kIgmp = 1, kMld = 2;  // it has reported a group
  static constexpr uint32_t kAway = 4;            // another machine has used the address since

  uint16_t card = 0;
  Mac mac{};
  std::array<uint32_t, kMaxVlanTags> tags{};  // type and VLAN id, the outer first; 0: none
  uint32_t flags = 0;
};
static_assert(sizeof(Station) == 20);

// Puts an untagged frame on the station's NIC and VLAN.
[[nodiscard]] std::vector<std::byte> Tagged(std::vector<std::byte> frame, const Station& station);
// The source of a frame that is not malformed.
[[nodiscard]] Station SenderOf(Frame frame, const Packet& packet);

class Stations {
 public:
  static constexpr size_t kMax = 1024;

  explicit Stations(CardMacs macs);

  // A frame of the guest. A NIC's own address needs no entry without a VLAN or a group.
  void Sent(Frame frame, const Packet& packet);
  // A frame of the log.
  void Received(Frame frame, const Packet& packet);
  void Clear();

  // Whether the guest has sent from this frame's destination, or its source, by the same NIC.
  [[nodiscard]] bool HasDestination(Frame frame) const { return Has(frame, 0); }
  [[nodiscard]] bool HasSource(Frame frame) const { return Has(frame, sizeof(Mac)); }
  [[nodiscard]] std::span<const Station> all() const { return stations_; }
  // How many have made room for others.
  [[nodiscard]] uint64_t evicted() const { return evicted_; }

  [[nodiscard]] std::span<const std::byte> bytes() const { return std::as_bytes(all()); }
  // Takes another table's bytes, which may be anything.
  void Load(std::span<const std::byte> bytes);

 private:
  [[nodiscard]] bool Has(Frame frame, size_t mac_at) const;
  // Of the first station that is not ordered before this one.
  [[nodiscard]] size_t PlaceOf(const Station& station) const;
  void Add(const Station& station);

  CardMacs macs_;
  std::vector<Station> stations_;  // ordered by NIC, MAC address and tags
  std::vector<uint64_t> sent_at_;  // of each, by `clock_`
  uint64_t clock_ = 0;
  uint64_t evicted_ = 0;
};

}  // namespace falcon
