// Merges consecutive TCP segments of one connection into one frame, for a tap's GSO.
//
// The host's network stack then runs once for up to 64 KiB. Only segments that GSO restores bit for
// bit are merged: intact ones of one size, whose headers differ in nothing that GSO does not count.
#pragma once

#include <cstddef>
#include <vector>

#include "vm/packet/packet.h"

namespace falcon {

class SegmentRun {
 public:
  struct Merged {
    Frame frame;  // empty if there was no run
    // 0: the frame is one segment, unchanged. Otherwise its TCP checksum is not filled in.
    size_t mss = 0;
  };

  // True: the frame begins a run, or has been appended to it.
  [[nodiscard]] bool Add(Frame frame);
  // Ends the run. The frame is valid until the next Add.
  [[nodiscard]] Merged Take();
  [[nodiscard]] bool empty() const { return segments_ == 0; }

 private:
  [[nodiscard]] bool Continues(Frame frame, const Packet& packet) const;

  std::vector<std::byte> frame_;
  Packet first_;
  size_t segments_ = 0;
  bool open_ = false;  // only the last segment may be short or have PSH
};

}  // namespace falcon
