// What the primary's guest has said and nobody has heard yet, because no other guest has the state
// that it tells of (output.release: synchronised, compared).
//
// Every frame that tells something has a number, whether it waits or not. Frames leave in their
// order, up to a number that the deciding thread gives: a state that was captured when the last was
// `n` covers all up to `n`. What other guests have said, too, leaves as soon as they have: each
// frame by itself (Next, Remove), if output_order.h allows it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>

#include "log/entry.h"
#include "os/clock.h"
#include "os/mapped_memory.h"
#include "vm/flows/flow_table.h"

namespace falcon {

class HeldOutput {
 public:
  static constexpr uint64_t kAll = UINT64_MAX;

  // Room for so many bytes, a power of two.
  explicit HeldOutput(size_t bytes) : memory_(bytes) {}

  // Takes the next frame: true if it may leave at once, false if it was kept, or dropped for want
  // of room. `input`: the last frame of the log that the guest had been given.
  bool Take(Frame frame, Nanoseconds now, const OutputPlace& place = {}, Op input = 0);
  // The guest has to wait. There is room for what it has on its way.
  [[nodiscard]] bool IsFull() const { return tail_ - head_ >= memory_.bytes().size() / 2; }

  // The number of the frame that came last.
  [[nodiscard]] uint64_t last() const { return last_; }
  // What comes from now on waits. Returns last().
  uint64_t Hold();
  void Release(uint64_t until);
  [[nodiscard]] uint64_t until() const { return until_; }
  // The oldest that waits, if it may leave; else empty. Valid until Pop.
  [[nodiscard]] Frame Front() const;
  void Pop(Nanoseconds now) { Remove(head_, now); }
  // All that waits, in the order in which it came. `at`: first, then as it was left by the call
  // before.
  struct Waiting {
    uint64_t position, number;
    OutputPlace place;
    Op input;
    Frame frame;
  };
  [[nodiscard]] uint64_t first() const { return head_; }
  [[nodiscard]] uint64_t end() const { return tail_; }
  bool Next(uint64_t* at, Waiting* waiting) const;
  void Remove(uint64_t position, Nanoseconds now);
  // Nobody will hear what waits, and what comes waits.
  void Clear();

  // When the oldest that waits came; 0: nothing waits.
  [[nodiscard]] Nanoseconds since() const { return head_ == tail_ ? 0 : HeaderAt(head_).at; }
  [[nodiscard]] size_t bytes() const { return static_cast<size_t>(tail_ - head_); }
  [[nodiscard]] uint64_t dropped() const { return dropped_; }
  // Of all frames that have left so far, held or not: so many waited at most 2^i microseconds.
  static constexpr size_t kWaits = 24;
  [[nodiscard]] std::span<const uint64_t> waits() const { return waits_; }
  [[nodiscard]] Nanoseconds waited() const { return waited_; }  // all of them together
  // So much of them, a part of 1, waited no longer. In microseconds, up to the next power of two.
  [[nodiscard]] static uint64_t WaitedAtMost(std::span<const uint64_t> waits, double part);

 private:
  struct Header {
    uint64_t number;
    Nanoseconds at;
    uint64_t bytes;  // 0: the rest of the buffer is unused
    OutputPlace place;
    Op input;
    uint64_t has_left;  // before others that came earlier
  };
  static constexpr uint64_t kAlign = sizeof(uint64_t);

  [[nodiscard]] Header HeaderAt(uint64_t position) const;
  [[nodiscard]] uint64_t PlaceOf(uint64_t position) const {
    return position & (memory_.bytes().size() - 1);
  }
  [[nodiscard]] uint64_t Behind(uint64_t position, const Header& header) const;
  // From a position on: where the next frame is, or the end.
  [[nodiscard]] uint64_t SkipUnused(uint64_t position) const;

  MappedMemory memory_;
  uint64_t head_ = 0, tail_ = 0;  // positions that only grow
  uint64_t last_ = 0;
  uint64_t until_ = 0;  // may leave
  uint64_t dropped_ = 0;
  Nanoseconds waited_ = 0;
  uint64_t waits_[kWaits] = {};
};

}  // namespace falcon
