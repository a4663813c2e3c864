// What travels with a guest beside its memory and its devices.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "os/status.h"

namespace falcon {

// Points into the bytes that it was parsed from.
struct PortState {
  // For how long the guest has owed a response; 0: it owes none. A replica of it owes the same, so
  // both detect a hang at the same time.
  uint32_t owes_ms = 0;
  std::span<const std::byte> flows;   // in an epoch: their changes (vm/flows/state/flow_mirror.h)
  std::span<const std::byte> frames;  // not yet taken by the guest, each behind its length (u32)
  // The state of the built-in service. A real guest has its stations here (vm/lan/stations.h).
  std::span<const std::byte> builtin;

  void AppendTo(std::vector<std::byte>* out) const;
  // Errors: SYNC_PEER.
  Status Parse(std::span<const std::byte> bytes);
};

// Takes the first of such frames. Empty: it is malformed.
[[nodiscard]] std::span<const std::byte> TakeFrame(std::span<const std::byte>* frames);

}  // namespace falcon
