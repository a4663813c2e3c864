// A TCP frame that stands for several segments, and stays whole between the tap and the guest.
//
// A FalconLargeFrame (vm/rings/checkpoint_layout.h) follows its IP packet, where any parser takes
// it for padding. Its TCP checksum is filled in only on the way to the guest.
#pragma once

#include <cstddef>

#include "vm/packet/packet.h"

namespace falcon {

// The payload of each segment that the frame is to be cut into; 0: it is an ordinary frame.
[[nodiscard]] size_t MssOf(Frame frame);

// How many frames it is on the wire.
[[nodiscard]] size_t SegmentsOf(Frame frame);

// Whether QEMU can give it to a guest whole: data with no VLAN tag, IP option or special flag.
[[nodiscard]] bool MayStayWhole(Frame frame, const Packet& packet);

// Appends the trailer to the first `bytes` of `frame` if it has room, and QEMU would. Returns the
// frame's length.
size_t AppendMss(std::span<std::byte> frame, size_t bytes, size_t mss);

}  // namespace falcon
