// Tells the LAN's switches that the guest is behind this host's port now.
//
// RARP moves the entry of a MAC address in one VLAN, as QEMU's announce-self does. Only the guest
// knows its multicast groups, so it is asked for them, and its reports move those.
#pragma once

#include <deque>
#include <vector>

#include "plane/plane_types.h"
#include "vm/lan/stations.h"

namespace falcon {

class Announcer {
 public:
  using Bytes = std::vector<std::byte>;

  // `options` outlives it.
  explicit Announcer(const PlaneOptions& options);

  // The gate has opened.
  void Begin(Nanoseconds now);
  // A frame for a NIC's own address has arrived, so the network may know.
  void Reached() { ++reached_; }
  // The frames for the LAN that are due.
  [[nodiscard]] std::vector<Bytes> Poll(const Stations& stations, Nanoseconds now);
  // Frames for the guest, which go through the log.
  [[nodiscard]] std::deque<Bytes>& queries() { return queries_; }

 private:
  void AnnounceCards(std::vector<Bytes>* frames) const;
  void AskForGroups(const Stations& stations);

  const PlaneOptions* options_;
  uint32_t rounds_ = 0;
  uint64_t reached_ = 0;
  Nanoseconds next_at_ = 0;
  std::deque<Bytes> queries_;
};

}  // namespace falcon
