// Decides which frames may overtake held output.
//
// Active backups match frames one by one, so a frame can be covered before an earlier one. That is
// harmless between conversations, and for TCP data, which the receiver reassembles. But a receiver
// discards what follows the end of a connection, so these frames keep their place:
//
//   frame                          waits for earlier frames
//   TCP with RST or FIN            of its connection
//   UDP                            between the same ports, or without ports to the same host
//   ICMP, fragments, ESP, others   to the same host
//
// Any datagram may end a connection, such as one of QUIC or one inside a tunnel.
#pragma once

#include <bitset>
#include <cstddef>
#include <cstdint>

#include "plane/output/held_output.h"

namespace falcon {

class OutputOrder {
 public:
  // `held` outlives it.
  explicit OutputOrder(const HeldOutput* held) : held_(held) {}

  // Whether `frame` must stay behind one of the frames that are held before `position`. Between
  // calls of Reset, positions ascend and those frames stay held, so each is parsed only once.
  [[nodiscard]] bool MustWait(Frame frame, uint64_t position);
  // The same for a frame that is not held yet.
  [[nodiscard]] bool MustWait(Frame frame) { return MustWait(frame, held_->end()); }
  void Reset();

 private:
  static constexpr size_t kFilterBits = size_t{1} << 17;

  void ScanUntil(uint64_t position);
  void Add(uint64_t key) { waiting_.set(key % kFilterBits); }
  [[nodiscard]] bool Has(uint64_t key) const { return waiting_.test(key % kFilterBits); }

  const HeldOutput* held_;
  // Hashes of the conversations with a frame before `scanned_`. A collision only delays a frame.
  std::bitset<kFilterBits> waiting_;
  uint64_t scanned_ = 0;  // a position in `held_`; 0: `waiting_` is empty
};

}  // namespace falcon
