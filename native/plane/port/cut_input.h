// Frames that a guest has yet to replay, and that a later primary has cut from the log.
//
// A passive backup reports the input in its log, and the primary acknowledges that to clients
// without a commit. They will not send it again, so it must outlive a cut. Each frame keeps its
// place in the order of delivery.
#pragma once

#include <cstddef>
#include <deque>
#include <span>
#include <vector>

#include "log/memory_log.h"

namespace falcon {

class CutInput {
 public:
  // The log is about to be cut behind `last`. The guest has had it up to `given`, and needs it up
  // to `needed`.
  void Cut(const MemoryLog& log, Op last, Op given, Op needed);
  // The frame that comes before the op behind `given`. Empty: there is none.
  [[nodiscard]] std::span<const std::byte> Next(Op given) const {
    if (empty() || frames_.front().behind > given) return {};
    return frames_.front().bytes;
  }
  void Pop() { frames_.pop_front(); }
  void Clear() { frames_.clear(); }
  [[nodiscard]] bool empty() const { return frames_.empty(); }

 private:
  struct Kept {
    Op behind;
    std::vector<std::byte> bytes;
  };

  std::deque<Kept> frames_;
};

}  // namespace falcon
