// Where urgent data ends on a stream (RFC 6093), for segments that are made from kept bytes.
//
// A receiver takes the byte before such an end out of the stream, or tells its application of it.
// Bytes that are sent without their mark would be read as ordinary ones.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>

#include "vm/packet/packet.h"

namespace falcon {

class UrgentMarks {
 public:
  // More marks than a stream has at a time: the newest stay.
  static constexpr size_t kMax = 8;

  void Add(Seq end) {
    size_t at = count_;
    while (at > 0 && SeqBefore(end, ends_[at - 1])) --at;
    if (at > 0 && ends_[at - 1] == end) return;
    if (count_ == kMax) {
      if (at == 0) return;
      std::move(ends_.begin() + 1, ends_.begin() + static_cast<ptrdiff_t>(at), ends_.begin());
      ends_[at - 1] = end;
      return;
    }
    std::move_backward(ends_.begin() + static_cast<ptrdiff_t>(at),
                       ends_.begin() + static_cast<ptrdiff_t>(count_),
                       ends_.begin() + static_cast<ptrdiff_t>(count_) + 1);
    ends_[at] = end;
    ++count_;
  }
  // The other side has everything below `seq`.
  void PassedBy(Seq seq) {
    size_t passed = 0;
    while (passed < count_ && !SeqBefore(seq, ends_[passed])) ++passed;
    if (passed == 0) return;
    std::move(ends_.begin() + static_cast<ptrdiff_t>(passed),
              ends_.begin() + static_cast<ptrdiff_t>(count_), ends_.begin());
    count_ -= passed;
  }
  // The urgent pointer of a segment that begins at `seq`; 0: nothing urgent lies ahead. A segment
  // ends at the mark that it tells of, so that the next one can tell of the next.
  [[nodiscard]] uint16_t PointerAt(Seq seq, size_t* bytes) const {
    for (size_t i = 0; i < count_; ++i) {
      if (!SeqBefore(seq, ends_[i])) continue;
      const size_t distance = ends_[i] - seq;
      if (distance > UINT16_MAX) return 0;
      *bytes = std::min(*bytes, distance);
      return static_cast<uint16_t>(distance);
    }
    return 0;
  }

  template <typename Archive>
  void VisitState(Archive& archive) {
    archive.Limited(count_, kMax);
    for (size_t i = 0; i < count_; ++i) archive.Number(ends_[i]);
  }

 private:
  size_t count_ = 0;
  std::array<Seq, kMax> ends_{};  // in order
};

}  // namespace falcon
