// How much bulk data one sender may have outstanding on a connection. Heartbeats wait behind it, so
// it is no more than the link has lately carried in 100 ms.
#pragma once

#include <algorithm>
#include <cstddef>
#include <deque>

#include "fabric/fabric.h"
#include "os/clock.h"

namespace falcon {

// Good for one connection.
class LinkWindow {
 public:
  static constexpr size_t kLeastBytes = 256 << 10;

  LinkWindow(Fabric* fabric, PeerId peer) : fabric_(fabric), peer_(peer) {}

  // The bytes that may be posted now.
  [[nodiscard]] size_t Room(Nanoseconds now) {
    if (now - since_ >= kInterval) {
      previous_bytes_ = now - since_ < 2 * kInterval ? current_bytes_ : 0;
      current_bytes_ = 0;
      since_ = now;
    }
    const uint64_t completed = fabric_->Completed(peer_);
    for (; !batches_.empty() && batches_.front().ticket <= completed; batches_.pop_front()) {
      outstanding_bytes_ -= batches_.front().bytes;
      current_bytes_ += batches_.front().bytes;
    }
    const size_t window = std::max({kLeastBytes, previous_bytes_, current_bytes_});
    if (outstanding_bytes_ > window / 2) fabric_->RequestCompletion(peer_);
    return window - std::min(window, outstanding_bytes_);
  }

  void Posted(size_t bytes) {
    if (bytes == 0) return;
    batches_.push_back({fabric_->Posted(peer_), bytes});
    outstanding_bytes_ += bytes;
  }

 private:
  static constexpr Nanoseconds kInterval = 100 * kMillisecond;

  struct Batch {
    uint64_t ticket;
    size_t bytes;
  };

  Fabric* fabric_;
  PeerId peer_;
  std::deque<Batch> batches_;  // not completed
  size_t outstanding_bytes_ = 0;
  Nanoseconds since_ = 0;
  size_t previous_bytes_ = 0, current_bytes_ = 0;  // completed in the last interval, and in this
};

}  // namespace falcon
