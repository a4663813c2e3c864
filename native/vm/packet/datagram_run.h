// Merges consecutive UDP datagrams of one flow into one frame, for a tap's GSO.
//
// GSO restores them bit for bit, except that it gives a checksum to IPv4 datagrams that had none.
#pragma once

#include <cstddef>
#include <vector>

#include "vm/packet/packet.h"

namespace falcon {

class DatagramRun {
 public:
  static constexpr size_t kChecksumOffset = 6;

  struct Merged {
    Frame frame;  // empty if there was no run
    // 0: the frame is one datagram, unchanged. Otherwise its checksum covers only the
    // pseudo-header.
    size_t payload_bytes = 0;
    size_t udp_at = 0;
  };

  // True: the frame begins a run, or has been appended to it.
  [[nodiscard]] bool Add(Frame frame);
  // Ends the run. The frame is valid until the next Add.
  [[nodiscard]] Merged Take();
  [[nodiscard]] bool empty() const { return datagrams_ == 0; }

 private:
  [[nodiscard]] bool Begin(Frame frame);
  // These read a frame whose headers are laid out as those of the first.
  [[nodiscard]] bool HasNextHeaders(Frame frame) const;
  [[nodiscard]] bool IsIntact(Frame frame) const;
  [[nodiscard]] uint64_t PseudoHeaderSumOf(Frame frame) const;

  [[nodiscard]] bool v4() const { return first_.version == 4; }

  std::vector<std::byte> frame_;
  Packet first_;
  size_t ip_at_ = 0, udp_at_ = 0;
  size_t frame_bytes_ = 0;  // of each datagram
  size_t datagrams_ = 0;
};

}  // namespace falcon
