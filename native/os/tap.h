// A tap device: frames in and out of this host's network.
#pragma once

#include <cstdint>
#include <string>

#include "os/status.h"
#include "os/unique_fd.h"

namespace falcon {

// struct virtio_net_hdr, whose own header is no valid C++.
struct GsoHeader {
  static constexpr uint8_t kNeedsChecksum = 1;
  static constexpr uint8_t kTcp4 = 1, kTcp6 = 4, kUdp = 5;

  uint8_t flags = 0;
  uint8_t type = 0;
  uint16_t header_bytes = 0;
  uint16_t segment_bytes = 0;
  uint16_t checksum_start = 0;
  uint16_t checksum_offset = 0;
};

// Opens (and makes, if it is not there) the tap `name` of this network namespace: one queue, whole
// Ethernet frames, not blocking. With `gso` a GsoHeader precedes each frame. Those that are read
// are wire-sized and have their checksums until QEMU turns the tap's offloads on. Errors: TAP_OPEN.
Status OpenTap(const std::string& name, bool gso, UniqueFd* tap);
// The same for an open /dev/net/tun. One that is attached to this tap stays as it is.
Status AttachTap(int tap, const std::string& name, bool gso);
// Empty: it is attached to none, as after the tap was deleted.
[[nodiscard]] std::string TapNameOf(int tap);
// False if it is attached to no tap.
[[nodiscard]] bool LacksGsoHeader(int tap);

// Whether taps take GsoHeader::kUdp, as they do since Linux 6.2.
[[nodiscard]] bool TapsSegmentUdp();

// The tap carries packets of so many bytes at least. Errors: TAP_OPEN.
Status RaiseMtu(const std::string& name, int bytes);

// Frames that came while nobody read: an old one would be taken for news. At most so many as a tap
// keeps. Returns how many there were.
int DropFrames(const UniqueFd& tap);

}  // namespace falcon
