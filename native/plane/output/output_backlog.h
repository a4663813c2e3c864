// The output that has left while nothing waited for an active backup, and that its guest has not
// produced yet. A backup without a backlog covers all that clients have seen.
#pragma once

#include <cstddef>
#include <cstdint>
#include <unordered_map>
#include <unordered_set>

#include "os/clock.h"
#include "vm/flows/flow_table.h"

namespace falcon {

class OutputBacklog {
 public:
  // Connections and other frames.
  static constexpr size_t kMost = 1 << 14;

  // Of no backup.
  OutputBacklog() = default;
  // Its guest dates from the vm-sync `since`, and covers output up to the number `covered`.
  OutputBacklog(uint64_t since, uint64_t covered)
      : since_(since), covered_(covered), valid_(true) {}

  [[nodiscard]] uint64_t since() const { return since_; }
  [[nodiscard]] uint64_t covered() const { return covered_; }
  // False: only a resync brings the backup back.
  [[nodiscard]] bool valid() const { return valid_; }
  [[nodiscard]] bool caught_up() const { return valid_ && older_.size() == 0; }
  // How far the backup is behind, at least.
  [[nodiscard]] Nanoseconds Age(Nanoseconds now) const {
    return older_.size() == 0 ? 0 : now - older_.last_at;
  }

  void Add(const OutputPlace& place, Nanoseconds now);
  void Match(const OutputPlace& place);
  void Invalidate();

 private:
  struct Generation {
    std::unordered_map<uint64_t, uint64_t> flows;  // the last place of each
    std::unordered_set<uint64_t> frames;
    Nanoseconds last_at = 0;

    [[nodiscard]] size_t size() const { return flows.size() + frames.size(); }
  };

  void Rotate();

  uint64_t since_ = 0;
  uint64_t covered_ = 0;
  bool valid_ = false;
  // New output goes into `newer_`, so that a backup that keeps up empties `older_` under any load.
  Generation older_, newer_;
};

}  // namespace falcon
