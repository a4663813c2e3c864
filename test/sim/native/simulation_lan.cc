// The part of Simulation that is the VM's LAN for the members' probes: a hub, and one neighbour.
#include <algorithm>
#include <cstring>
#include <utility>

#include "sim/native/simulation.h"

namespace falcon::addon {
namespace {

constexpr size_t kMacBytes = 6;
constexpr uint8_t kMemberMacByte = 0x06;
// An ARP reply from 02:00:00:00:00:fe at 10.9.0.254, to nobody yet.
constexpr std::array<uint8_t, 42> kReply = {0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0xFE, 8,  6, 0, 1,
                                            8, 0, 6, 4, 0, 2, 2, 0, 0, 0, 0, 0xFE, 10, 9, 0, 254};

}  // namespace

bool Simulation::Recorder::Write(Frame frame) {
  if (!transmits) return true;
  if (frame.size() > kMacBytes && frame[kMacBytes] == std::byte{kMemberMacByte}) {
    probes.emplace_back(frame.begin(), frame.end());
  } else {
    outputs.push_back({clock->Now(), {frame.begin(), frame.end()}});
  }
  return true;
}

void Simulation::MeetNeighbour(Node* node) {
  node->plane->lan().Learn(std::as_bytes(std::span(kReply)));
}

void Simulation::RouteProbes(Node* from) {
  for (const std::vector<std::byte>& probe : std::exchange(from->wire.probes, {})) {
    if (Load16(probe, kMacsBytes) == kEtherArp) {
      auto reply = kReply;
      std::memcpy(reply.data(), &probe[kMacBytes], kMacBytes);
      from->Receive(std::as_bytes(std::span(reply)));
      continue;
    }
    for (Node& node : nodes_) {
      if (&node != from) node.Receive(probe);
    }
  }
}

}  // namespace falcon::addon
