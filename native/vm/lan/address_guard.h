// What a guest may send as whom: whoever owns the guest must not become its neighbours on the LAN.
#pragma once

#include <cstdint>
#include <vector>

#include "vm/packet/cards.h"

namespace falcon {

// Lets frames out whose source is the VM's own: its card's MAC address, and the addresses that it
// is given. IPv6 addresses are looked at only if one is given, since hosts make up their own; those
// of the link alone are always its own. A host that has no address yet may say so.
class AddressGuard {
 public:
  // No addresses: everything may leave. `any`: cards by which all addresses may be used.
  AddressGuard(const CardMacs& macs, std::vector<Address> addresses, std::vector<size_t> any);

  [[nodiscard]] bool Allows(Frame frame, const Packet& packet) const;
  // The guest may send from MAC addresses that are not its own, as a bridge does.
  [[nodiscard]] bool AllowsAnyMac() const { return addresses_.empty(); }
  // The guest may send from any IP address on this NIC, as a router does.
  [[nodiscard]] bool AllowsAnyAddress(size_t card) const;
  [[nodiscard]] bool AllowsAddress(size_t card, const Address& address) const {
    return AllowsAnyAddress(card) || IsOwn(address);
  }

 private:
  [[nodiscard]] bool IsOwn(const Address& address) const;
  [[nodiscard]] bool AllowsArp(Frame frame, size_t at) const;
  [[nodiscard]] bool AllowsIcmp6(Frame frame, size_t at) const;

  CardMacs macs_;
  std::vector<Address> addresses_;
  std::vector<size_t> any_;
  bool v4_ = false, v6_ = false;  // which kinds are given
};

}  // namespace falcon
