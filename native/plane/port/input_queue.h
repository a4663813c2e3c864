// The primary's frames on their way from the tap to its guest, when they bypass the log.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "plane/port/pace.h"
#include "vm/packet/packet.h"

namespace falcon {

// It drops datagrams and holds the tap back by the same rules as the log (pace.h).
class InputQueue {
 public:
  void Clear(Nanoseconds now);
  void Push(Frame frame, Nanoseconds now);
  // False: it is dropped. `untaken`: frames that wait for the guest's NIC.
  bool PushDatagram(Frame frame, size_t untaken, Nanoseconds now);
  // Empty: there is none. Valid until the next Push or Pop.
  [[nodiscard]] Frame Front() const;
  void Pop();
  // Judges how long the frames wait. About once a millisecond.
  void Look(Nanoseconds now);

  [[nodiscard]] bool empty() const { return head_ == bytes_.size(); }
  // The tap has to wait.
  [[nodiscard]] bool full() const {
    return bytes_.size() - head_ >= kBytesMost || pace_.InputWaits();
  }

 private:
  static constexpr size_t kBytesMost = 4 << 20;

  std::vector<std::byte> bytes_;  // each frame behind its length
  size_t head_ = 0;
  uint64_t pushed_ = 0, popped_ = 0;
  Pace pace_;
};

}  // namespace falcon
