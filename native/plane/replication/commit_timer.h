// How long the primary's entries take from append to commit. A commit can take less than a
// microsecond, so only a sample of the entries pays for reading the clock, one entry at a time.
#pragma once

#include <algorithm>
#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>

#include "log/entry.h"
#include "os/clock.h"

namespace falcon {

// `counts[i]`: samples below 2^i microseconds that no earlier bucket has. The last has no limit.
struct CommitTimes {
  static constexpr size_t kBuckets = 24;
  std::array<uint64_t, kBuckets> counts{};
  Nanoseconds sum = 0;
};

class CommitTimer {
 public:
  // Prime, so that a repeating pattern of entries is sampled evenly.
  static constexpr uint32_t kEveryEntries = 17;

  // Counts an appended entry. True: it is to be timed.
  [[nodiscard]] bool IsNext() { return op_ == kNone && ++skipped_ == kEveryEntries; }
  void Start(Op op, Nanoseconds now) {
    op_ = op;
    started_at_ = now;
    skipped_ = 0;
  }
  [[nodiscard]] bool IsCommittedBy(Op commit_op) const { return commit_op >= op_; }
  [[gnu::noinline]] void Stop(Nanoseconds now) {
    const Nanoseconds took = std::max<Nanoseconds>(now - started_at_, 0);
    const auto width = std::bit_width(static_cast<uint64_t>(took / kMicrosecond));
    ++times_.counts[std::min(static_cast<size_t>(width), CommitTimes::kBuckets - 1)];
    times_.sum += took;
    op_ = kNone;
  }
  // Leadership has ended: another entry may get the same op.
  void Cancel() { op_ = kNone; }

  [[nodiscard]] const CommitTimes& times() const { return times_; }

 private:
  static constexpr Op kNone = UINT64_MAX;

  Op op_ = kNone;
  Nanoseconds started_at_ = 0;
  uint32_t skipped_ = 0;
  CommitTimes times_;
};

}  // namespace falcon
