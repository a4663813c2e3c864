// TCP connections to a simulated guest whose requests the test writes itself
// (test/sim/native/sim_service.h).
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "sim/native/sim_tcp.h"

namespace falcon::addon {

class SimSockets {
 public:
  struct Reply {
    uint16_t port;
    std::string text;  // empty: the connection was reset
  };

  // Connects from `port` first, unless that connection exists.
  void Send(uint16_t port, const std::string& request, Nanoseconds now);
  // The client vanishes without a word.
  void Drop(uint16_t port) { sockets_.erase(port); }
  void Receive(const sim::Bytes& frame, Nanoseconds now);
  // Runs the timers, and returns the replies that are complete.
  std::vector<Reply> Step(Nanoseconds now);
  // The frames sent since the last call.
  std::vector<sim::Bytes> TakeSent();

 private:
  std::map<uint16_t, std::unique_ptr<sim::SimTcp>> sockets_;
  std::vector<sim::Bytes> sent_;
};

}  // namespace falcon::addon
