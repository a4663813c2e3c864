// falcond's end of vm/rings/checkpoint_layout.h. QEMU is not trusted: what it writes is copied
// once, and checked before use.
#pragma once

#include <cstdint>
#include <vector>

#include "os/clock.h"
#include "vm/packet/cards.h"
#include "vm/rings/vm_rings.h"

namespace falcon {

struct CheckpointRequest {
  Nanoseconds wait = 0;
  bool all_devices = false;
  bool keep_writable = false;
};

struct Checkpoint {
  uint32_t status = FALCON_CHECKPOINT_FAILED;
  uint64_t device_bytes = 0;
  Nanoseconds pause = 0;
  bool unflushed = false;
  bool flushing = false;
  std::vector<uint64_t> pages;                        // with the flags of the layout
  const std::byte* contents = nullptr;                // valid until the next request
  std::vector<uint64_t> deliver_heads, egress_tails;  // of each NIC
};

class CheckpointChannel {
 public:
  // Again whenever the rings were reset for a new guest.
  void Attach(const VmRings* rings);

  [[nodiscard]] bool supported() const;
  [[nodiscard]] StagingSize size() const {
    return rings_ == nullptr ? StagingSize{} : rings_->staging();
  }
  [[nodiscard]] bool under_pressure() const;
  void SetStream(uint64_t stream);
  void AllowLargeFrames(bool allowed);
  [[nodiscard]] bool TakesLargeFrames(size_t card) const;
  // Null: all input has to come through the rings.
  void AllowDirectInput(const CardMacs* macs);
  // 0: only the budget stalls the guest.
  void LimitPages(size_t pages);
  void HoldDisks(bool hold);

  void Request(const CheckpointRequest& request);
  // QEMU may make this request itself, on one of these occasions.
  void Offer(uint64_t occasions, const CheckpointRequest& request);
  // Returns true if QEMU has accepted an offer, whose request is then outstanding.
  bool Withdraw();
  // The outstanding request is due at once.
  void EndWait();
  [[nodiscard]] bool outstanding() const { return outstanding_; }
  // Frames that the guest sends from now on belong to the next epoch.
  [[nodiscard]] bool Answered() const;
  // Only when Answered, and after Withdraw.
  void Take(Checkpoint* checkpoint);
  // Frees the staged pages from `first` to `end` that lie beyond the budget.
  void FreeOvershoot(size_t first, size_t end);

 private:
  void FillIn(const CheckpointRequest& request);

  const VmRings* rings_ = nullptr;
  uint64_t requested_ = 0;
  bool outstanding_ = false;
  bool offered_ = false;
  bool large_frames_ = false;
  bool direct_input_ = false;
  bool holds_disks_ = false;
};

}  // namespace falcon
