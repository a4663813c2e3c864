#include "plane/port/input_queue.h"

#include <cstring>

namespace falcon {

void InputQueue::Clear(Nanoseconds now) {
  bytes_.clear();
  head_ = 0;
  popped_ = pushed_;
  pace_.Begin(pushed_, now);
}

void InputQueue::Push(Frame frame, Nanoseconds now) {
  const auto length = static_cast<uint32_t>(frame.size());
  const auto header = std::as_bytes(std::span(&length, 1));
  bytes_.insert(bytes_.end(), header.begin(), header.end());
  bytes_.insert(bytes_.end(), frame.begin(), frame.end());
  pace_.Proposed(++pushed_, now);
}

bool InputQueue::PushDatagram(Frame frame, size_t untaken, Nanoseconds now) {
  if (pace_.DropsDatagram(popped_, untaken)) {
    pace_.DroppedDatagram(popped_, now);
    return false;
  }
  Push(frame, now);
  pace_.ProposedDatagram(pushed_);
  return true;
}

Frame InputQueue::Front() const {
  if (empty()) return {};
  uint32_t length = 0;
  std::memcpy(&length, &bytes_[head_], sizeof length);
  return Frame(bytes_).subspan(head_ + sizeof length, length);
}

void InputQueue::Pop() {
  head_ += sizeof(uint32_t) + Front().size();
  ++popped_;
  if (!empty() && head_ < 2 * kBytesMost) return;
  bytes_.erase(bytes_.begin(), bytes_.begin() + static_cast<ptrdiff_t>(head_));
  head_ = 0;
}

void InputQueue::Look(Nanoseconds now) {
  pace_.Proposed(pushed_, now);
  pace_.Look(0, popped_, true, now);
  pace_.Judge();
}

}  // namespace falcon
