// The IP addresses from which the guest sends to the LAN. The configuration lacks those that it has
// from DHCP or SLAAC, and those that it routes for. src/hosts/conntrack-watch.ts needs them all.
#pragma once

#include <vector>

#include "os/inheriting_mutex.h"
#include "vm/packet/packet.h"

namespace falcon {

class SourceAddresses {
 public:
  // An address that has been displaced by this many others is new again.
  static constexpr size_t kRemembered = 64;
  static constexpr size_t kPendingMax = 1024;

  SourceAddresses();

  // Learns from TCP, ARP and neighbour discovery. Only one thread may call it.
  void Sent(Frame frame);
  // Returns the addresses that are new since the last call. Any thread may call it.
  [[nodiscard]] std::vector<Address> TakeNew();

 private:
  void Add(const Address& address);

  std::vector<Address> known_;
  size_t oldest_ = 0;
  InheritingMutex mutex_;
  std::vector<Address> pending_;  // guarded by `mutex_`
};

}  // namespace falcon
