// A TCP frame that the guest has left to its NIC to segment, and that stays whole up to the tap.
//
// A FalconLargeFrame (vm/rings/checkpoint_layout.h) follows its IP packet, where any parser takes
// it for padding. Its TCP checksum is not filled in.
#pragma once

#include <cstddef>

#include "vm/packet/packet.h"

namespace falcon {

// The payload of each segment that the frame is to be cut into; 0: it is an ordinary frame.
[[nodiscard]] size_t MssOf(Frame frame);

// How many frames it is on the wire.
[[nodiscard]] size_t SegmentsOf(Frame frame);

}  // namespace falcon
