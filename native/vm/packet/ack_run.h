// Merges consecutive bare ACKs of one connection into the last of them.
//
// A client acknowledges every other segment of a download, and a commit delivers many of these
// ACKs at once. ACKs are cumulative, so the guest needs only the last. Whatever signals loss or
// congestion ends a run: duplicate ACKs, SACK blocks and ECN.
#pragma once

#include <array>
#include <cstddef>
#include <utility>

#include "vm/packet/packet.h"

namespace falcon {

class AckRun {
 public:
  // One ACK covers no more than that of a receiver with GRO.
  static constexpr uint32_t kMaxBytes = 64 << 10;

  // True: the frame begins a run, or has replaced the ACK that was kept.
  [[nodiscard]] bool Add(Frame frame);
  // Ends the run. Returns its last ACK, valid until the next Add; empty if there was no run.
  [[nodiscard]] Frame Take() { return Frame(frame_).first(std::exchange(bytes_, 0)); }

 private:
  [[nodiscard]] bool Continues(Frame frame, const Packet& packet) const;

  std::array<std::byte, kMaxLinkBytes + kIpv6HeaderBytes + kTcpHeaderBytes> frame_{};
  size_t bytes_ = 0;
  Packet last_;
  Seq first_ack_ = 0;
};

}  // namespace falcon
