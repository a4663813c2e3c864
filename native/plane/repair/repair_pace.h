// How a repair shares the reactor with the replication of input.
#pragma once

#include <cstddef>

#include "os/clock.h"

namespace falcon {

// Copied, hashed or encoded in one poll.
inline constexpr size_t kRepairPagesPerStep = 512;
// Between two polls that wait for the disks' thread, or for room in the fabric.
inline constexpr Nanoseconds kRepairPollInterval = 100 * kMicrosecond;

}  // namespace falcon
