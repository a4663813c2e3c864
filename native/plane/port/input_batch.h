// Decides when the primary leaves input in the ingress ring, so that more frames share one commit.
//
// With `durability: disk` a commit costs an fsync and several wake-ups on every replica, however
// few frames it carries. Input waits, for a bounded time, in two cases:
//   - The previous batch is not committed yet. The WAL writers are busy with it anyway.
//   - A bulk transfer is under way: a long run of full segments or bare ACKs. The wait is a
//     fraction of the run's age, so the end of a transfer is late by no more than that fraction.
// A request that finds the log idle does not wait.
#pragma once

#include <cstddef>

#include "log/entry.h"
#include "os/clock.h"
#include "vm/flows/flow_table.h"

namespace falcon {

class InputBatch {
 public:
  static constexpr Nanoseconds kLongestWait = kMillisecond;  // for a commit

  // The frame was proposed.
  void Add(Frame frame, Nanoseconds now);
  // The ring is empty, and the log ends at `last_op`.
  void Close(Op last_op, Nanoseconds now);
  // When the next batch may begin. It may be in the past.
  [[nodiscard]] Nanoseconds NextAt(Op commit_op) const {
    return closed_at_ + (commit_op < last_op_ ? kLongestWait : bulk_wait_);
  }

 private:
  bool open_ = false;
  Op last_op_ = 0;
  Nanoseconds closed_at_ = 0;
  Nanoseconds bulk_wait_ = 0;

  size_t run_frames_ = 0;
  Nanoseconds run_since_ = 0;
  Nanoseconds added_at_ = 0;
  size_t unpushed_bytes_ = 0;  // payload of the previous frame, if it had no PSH
};

}  // namespace falcon
