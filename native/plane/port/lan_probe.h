// Tests this host's link to each of the VM's LANs, without the guest.
//
// Members send each other beacons through their taps, from MAC addresses of their own. Two members
// that miss each other's beacons cannot tell whose link is down, so they can also ask a neighbour
// with an ARP probe (RFC 5227). src/guest/lan-link.ts judges the results.
//
// A trunk port may carry no untagged frames, so each beacon is also sent in one of the guest's
// VLANs. A passive backup knows none of those, and uses the VLAN of the beacons that it receives.
#pragma once

#include <array>
#include <cstdint>
#include <vector>

#include "plane/plane_types.h"
#include "vm/lan/stations.h"

namespace falcon {

class LanProbe {
 public:
  // IEEE 802 local experimental EtherType 2.
  static constexpr uint16_t kEtherBeacon = 0x88B6;

  // `wire` outlives the probe.
  LanProbe(const PlaneOptions& options, WireSink* wire);

  // `members`, as bits, get beacons. With `asks`, neighbours get ARP probes.
  void Set(uint32_t members, bool asks);
  void Poll(std::span<const Station> stations, Nanoseconds now) {
    if (members_ != 0 && now >= next_at_) Send(stations, now);
  }
  // True: the frame is for a member's probe, and not for the guest.
  [[nodiscard]] bool Take(Frame frame, Nanoseconds now);
  // Remembers the sender of an ARP frame as a neighbour.
  void Learn(Frame frame);
  void FillSnapshot(LanSnapshot* snapshot) const;

 private:
  static constexpr size_t kNeighboursKept = 4;
  static constexpr size_t kFrameBytes = 60;
  using Bytes = std::vector<std::byte>;

  struct Neighbour {
    Mac mac;
    uint32_t address;
  };
  struct Card {
    std::array<Nanoseconds, kMaxMembers> heard_at{};
    Nanoseconds answered_at = 0;
    std::vector<Neighbour> neighbours;  // the newest last
    Station vlan;                       // without tags: none is known
  };

  [[nodiscard]] Mac MacOf(size_t member, size_t card) const;
  [[nodiscard]] Bytes Header(const Mac& to, size_t card, uint16_t type) const;
  void Send(std::span<const Station> stations, Nanoseconds now);
  void Ask(const Neighbour& neighbour, size_t card);
  void Write(const Bytes& frame, size_t card);

  LanProbeOptions options_;
  PeerId self_;
  CardMacs vm_macs_;
  WireSink* wire_;
  std::vector<Card> cards_;
  uint32_t members_ = 0;
  bool asks_ = false;
  Nanoseconds next_at_ = 0;
};

}  // namespace falcon
