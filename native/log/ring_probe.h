// Tests whether a fabric delivers the log's records. One large write proves little: a driver treats
// small writes, and writes of several pieces, in other ways, and reports no error if it garbles
// them.
#pragma once

#include <cstddef>

#include "fabric/fabric.h"
#include "os/status.h"

namespace falcon {

// The bytes at the start of the peer's region 0 that ProbeRing overwrites.
inline constexpr size_t kProbeRingBytes = 8 << 10;

// Blocks until all that was posted to `peer` is complete. The wait is bounded: the fabric breaks a
// connection that stalls. Errors: FABRIC_DOWN.
Status AwaitCompletions(Fabric& fabric, PeerId peer);

// Posts records with the log's own writer, from plain and from registered memory, reads the ring
// back, and gives it to the log's own reader. The peer takes no part. Blocks, and disconnects on an
// error. Errors: FABRIC_CORRUPT, and those of AddSource, Write and Read.
Status ProbeRing(Fabric& fabric, PeerId peer);

}  // namespace falcon
