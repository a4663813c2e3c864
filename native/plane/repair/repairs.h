// Repairs: the light state transfer to an active backup whose output differs
// (docs/internals/repairs.md). The control plane grants them in advance, in the output rule.
//
// 1. The primary writes an order. The backup pauses its guest, becomes passive in its own state,
//    and reports the pages that it has written since the two were equal, with digests.
// 2. The primary takes a checkpoint. Of the pages that either guest has written, those parts that
//    differ go to the backup as an epoch.
// 3. The backup acknowledges that like any epoch, and output leaves. While further differences are
//    expected, the epochs of the stream follow.
// 4. The backup is activated, and its marks count again.
//
// The backup can take over at every step: it has its own state or a whole epoch, and the input
// since. A repair that fails, or is too large, leaves the rest to a session.
#pragma once

#include <memory>
#include <vector>

#include "plane/repair/repair_source.h"
#include "plane/repair/repair_target.h"

namespace falcon {

class Repairs {
 public:
  explicit Repairs(RepairParts parts);

  // The session has made two guests equal behind the vm-sync `since`, and both run.
  void Synced(const TransferOptions& session, Op since);
  // The dirty log restarts, or the guest is another.
  void Forget();
  // From before QEMU is asked for its dirty log until the bases have that.
  void SetCollecting(bool collecting, Nanoseconds now);
  void CollectEpochs() const { parts_.collect_epochs(); }
  [[nodiscard]] RepairTarget& target() { return target_; }
  [[nodiscard]] const auto& sources() const { return sources_; }

  int Poll(Nanoseconds now);
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;
  [[nodiscard]] const RepairTotals& totals() const { return parts_.totals; }

 private:
  [[nodiscard]] bool IsPossible() const;
  void Replace(std::shared_ptr<SyncedGuest> synced);

  RepairParts parts_;
  std::vector<std::unique_ptr<RepairSource>> sources_;
  RepairTarget target_{&parts_};
};

}  // namespace falcon
