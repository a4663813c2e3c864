// What both sides of a repair work with.
#pragma once

#include <functional>
#include <memory>

#include "plane/step_queue.h"
#include "plane/stream/stream.h"
#include "plane/transfer/transfer.h"

namespace falcon {

// The guest here, as its last session knew it.
struct SyncedGuest {
  TransferOptions session;
  Op since = 0;  // that session's vm-sync
  Standby::Guest guest;
};

struct RepairParts {
  Stream* stream;
  TransferBases* bases;
  const StepQueue* backlog;  // of changes that `bases` lack so far
  // Adds the pages of the checkpoints so far to `bases`.
  std::function<void()> collect_epochs;
  // As Sessions::Rebase.
  std::function<void(PeerId peer, uint64_t epoch)> rebase;
  // Null: it has had none since its dirty log began.
  std::shared_ptr<SyncedGuest> synced{};
  // QEMU's dirty log is being read, so `bases` may lack pages that no checkpoint will have.
  bool collecting = false;
  uint64_t last_id = 0;
  RepairTotals totals{};

  [[nodiscard]] bool BasesAreCurrent() const { return !collecting && backlog->empty(); }
};

}  // namespace falcon
