// QEMU's end of vm/rings/checkpoint_layout.h, for a simulated guest.
#pragma once

#include <cstdint>
#include <functional>
#include <random>
#include <set>
#include <span>
#include <vector>

#include "os/clock.h"
#include "vm/rings/vm_rings.h"

namespace falcon::addon {

class SimCheckpoints {
 public:
  using Pages = std::set<size_t>;
  using PageReader = std::function<void(size_t page, std::byte* into)>;
  static constexpr size_t kDevicePagesMax = 3;

  struct Faults {
    bool hang = false;            // no request is answered, as behind a disk request that hangs
    bool device_removed = false;  // the state lists no device
  };

  SimCheckpoints(VmRings* rings, uint64_t seed);

  // The dirty log has reported these pages to a session.
  void Collected(const Pages& pages);
  // Adds those, which the next checkpoint reports too.
  [[nodiscard]] Pages WithCollected(Pages dirty);
  // Publishes the pressure. Returns whether the guest has to stall.
  bool Throttle(size_t dirty_pages);

  [[nodiscard]] bool streaming() const { return shared_->stream != 0; }
  [[nodiscard]] bool requested() const { return shared_->requested != shared_->completed; }
  // Now and then, after new output or a flush.
  void AcceptOffer(bool flushed);
  // A request is to be answered now.
  bool IsDue(Nanoseconds now);
  [[nodiscard]] bool Fits(size_t pages) const;
  [[nodiscard]] bool KeepsWritable(size_t pages) const;
  void Answer(uint32_t status);
  // Stages the pages and a new device state, and answers.
  void Take(const Pages& pages, bool flushed, bool device_removed, const PageReader& read);
  // Of the last checkpoint.
  [[nodiscard]] std::span<const std::byte> devices() const { return devices_; }

 private:
  void FollowStream();
  void ChangeDevices(bool device_removed);
  void StageDevices();
  std::byte* Stage(uint64_t page);

  VmRings* rings_;
  FalconCheckpoint* shared_;
  std::mt19937_64 random_;
  uint64_t stream_ = 0;
  uint64_t egress_tail_ = 0;  // at the last AcceptOffer
  Pages collected_;
  Nanoseconds due_at_ = 0;  // 0: no request was seen
  std::vector<std::byte> devices_;
  std::vector<std::byte> staged_devices_;  // padded to whole pages
};

}  // namespace falcon::addon
