// An echo server outside a simulated guest. The guest connects to it, and forwards clients'
// segments to it. It replies to those clients directly, as behind a load balancer with direct
// return.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <utility>

#include "sim/native/sim_tcp.h"

namespace falcon::addon {

class SimEcho {
 public:
  static constexpr uint16_t kPort = 7;
  // The address that the guest forwards.
  static constexpr uint8_t kHost = 3;
  using Sink = std::function<void(const sim::Bytes&)>;

  SimEcho(Sink to_guest, Sink to_clients)
      : to_guest_(std::move(to_guest)), to_clients_(std::move(to_clients)) {}

  // A segment for kPort.
  void Take(const sim::Bytes& frame, Nanoseconds now);
  void Step(Nanoseconds now);

 private:
  [[nodiscard]] std::unique_ptr<sim::SimTcp> Accept(const Packet& syn) const;

  Sink to_guest_, to_clients_;
  std::map<uint16_t, std::unique_ptr<sim::SimTcp>> connections_;  // by the peer's port
};

}  // namespace falcon::addon
