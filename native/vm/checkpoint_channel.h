// falcond's end of vm/checkpoint_layout.h. QEMU is not trusted: what it writes is copied once, and
// checked before use.
#pragma once

#include <cstdint>
#include <vector>

#include "os/clock.h"
#include "vm/vm_rings.h"

namespace falcon {

struct Checkpoint {
  uint32_t status = FALCON_CHECKPOINT_FAILED;
  uint64_t device_bytes = 0;
  Nanoseconds pause = 0;
  std::vector<uint64_t> pages;                        // with the flags of the layout
  const std::byte* contents = nullptr;                // valid until the next request
  std::vector<uint64_t> deliver_heads, egress_tails;  // of each NIC
};

class CheckpointChannel {
 public:
  // Again whenever the rings were reset for a new guest.
  void Attach(const VmRings* rings);

  [[nodiscard]] bool supported() const;
  [[nodiscard]] size_t capacity() const { return rings_ == nullptr ? 0 : rings_->staged_pages(); }
  [[nodiscard]] bool under_pressure() const;
  void SetStream(uint64_t stream);
  void AllowZeroRanges(bool allowed);

  void Request(Nanoseconds wait, bool all_devices);
  [[nodiscard]] bool outstanding() const { return outstanding_; }
  // Frames that the guest sends from now on belong to the next epoch.
  [[nodiscard]] bool Answered() const;
  // Only when Answered.
  void Take(Checkpoint* checkpoint);

 private:
  const VmRings* rings_ = nullptr;
  uint64_t requested_ = 0;
  bool outstanding_ = false;
};

}  // namespace falcon
