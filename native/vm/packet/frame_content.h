// What a frame of a guest tells, as one number: the same for guests that say the same, whatever
// else their stacks put into it (identifiers of packets, windows, time stamps).
#pragma once

#include <cstdint>

#include "vm/packet/packet.h"

namespace falcon {

// 0: another guest cannot have said the same, since this one has just chosen numbers for it.
[[nodiscard]] uint64_t ContentOf(Frame frame);

// The port that it comes from, of TCP and UDP; 0: it has none.
[[nodiscard]] uint16_t PortOf(Frame frame);

}  // namespace falcon
