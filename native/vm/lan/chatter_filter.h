// Keeps broadcast and multicast frames that cannot concern the VM out of the log, where each would
// cost every host a disk write.
//
// The filter never guesses the guest's addresses from its traffic: a guest can add one without
// sending anything. It drops a query only if the AddressGuard would drop the guest's answer.
#pragma once

#include "vm/flow_options.h"
#include "vm/lan/address_guard.h"
#include "vm/lan/neighbours.h"

namespace falcon {

class ChatterFilter {
 public:
  ChatterFilter(const FlowOptions& options, const CardMacs& macs, const AddressGuard* guard);

  [[nodiscard]] bool may_bridge() const { return may_bridge_; }
  // For a frame to a group address.
  [[nodiscard]] bool Drops(Frame frame, const Packet& packet) const;
  // A frame of the log has been given to the guest.
  void Delivered(Frame frame, const Packet& packet) {
    if (packet.kind == PacketKind::kArp) delivered_.Learn(frame, packet);
  }
  // The guest has been replaced.
  void Clear() { delivered_.Clear(); }

 private:
  [[nodiscard]] bool DropsQuery(Frame frame, const Packet& packet, const AddressQuery& query) const;

  const AddressGuard* guard_;
  bool may_bridge_;       // between its NICs: without spanning tree that could make a loop
  Neighbours delivered_;  // the MAC address that the guest last saw for each ARP sender
};

}  // namespace falcon
