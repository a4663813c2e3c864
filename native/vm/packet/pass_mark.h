// The mark behind a TCP segment in the log that says that its connection has no flow. It is
// Ethernet padding.
#pragma once

#include "vm/packet/packet.h"

namespace falcon {

inline constexpr size_t kPassMarkBytes = 8;

[[nodiscard]] bool HasPassMark(Frame frame, const Packet& packet);
// These two change the frame in place, and return its length.
[[nodiscard]] size_t AddPassMark(std::span<std::byte> frame, const Packet& packet);
// A SYN as the log has it without the mark: without padding, data and options that a flow cannot
// translate.
[[nodiscard]] size_t CleanSyn(std::span<std::byte> frame, Packet packet);

}  // namespace falcon
