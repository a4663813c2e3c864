// The rings between a falcond and its guest (vm/rings/ring_layout.h), as both of their ends see
// them.
//
// falcond makes the memory and the doorbells; QEMU (or the built-in service) gets their
// descriptors. The other side is not trusted to keep the layout: every length and position it wrote
// is checked before use, and a ring that breaks the rules is reported as corrupt, never followed.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "os/status.h"
#include "os/unique_fd.h"
#include "vm/rings/checkpoint_layout.h"
#include "vm/rings/ring_layout.h"

namespace falcon {

class VmRings;

// The producing end of one ring.
class RingProducer {
 public:
  void Attach(const VmRings& rings, int ring, int doorbell_fd);
  // False: not enough space now (nothing was written).
  [[nodiscard]] bool Push(std::span<const std::byte> frame);
  [[nodiscard]] bool HasSpace(size_t frame_bytes) const;
  // Frames that the consumer has taken, and those that it has not.
  [[nodiscard]] uint64_t taken() const;
  [[nodiscard]] uint64_t waiting() const;
  // Asks to be woken when the consumer makes space; true if space for the largest frame appeared
  // meanwhile.
  [[nodiscard]] bool WaitForSpace(size_t bytes);
  // Wakes the consumer if it waits. Once after a batch of pushes.
  void Ring();
  // True when the consumer has taken everything.
  [[nodiscard]] bool Empty() const;
  // Appends the frames that the consumer has not taken, each behind its length (uint32). The
  // consumer must stand still, or have stood at `from`. False: its position is impossible.
  [[nodiscard]] bool CopyWaiting(std::vector<std::byte>* frames,
                                 std::optional<uint64_t> from = {}) const;
  [[nodiscard]] uint64_t doorbells() const { return doorbells_; }

 private:
  FalconRing* ring_ = nullptr;
  std::byte* bytes_ = nullptr;
  uint64_t capacity_ = 0;
  uint64_t tail_ = 0;
  uint64_t published_ = 0;
  uint64_t frames_ = 0;
  int doorbell_fd_ = -1;
  uint64_t doorbells_ = 0;
};

// The consuming end of one ring.
class RingConsumer {
 public:
  void Attach(const VmRings& rings, int ring, int doorbell_fd);
  // The next frame, in place; empty if there is none. Valid until Pop.
  [[nodiscard]] std::span<const std::byte> Front();
  void Pop();
  // Front sees nothing from this position on.
  void StopAt(uint64_t position) { stop_at_ = position; }
  [[nodiscard]] bool HasData() const;
  // Publishes what was consumed and wakes a producer that waits for space.
  void Release();
  // Asks to be woken when data appears; true if some appeared meanwhile (do not sleep).
  [[nodiscard]] bool WaitForData();
  void StopWaiting();
  [[nodiscard]] bool corrupt() const { return corrupt_; }

 private:
  std::span<const std::byte> Corrupt();

  FalconRing* ring_ = nullptr;
  const std::byte* bytes_ = nullptr;
  uint64_t capacity_ = 0;
  uint64_t head_ = 0;
  uint64_t released_ = 0;
  uint64_t stop_at_ = UINT64_MAX;
  uint64_t front_bytes_ = 0;  // of the record at head_, once Front has found it
  uint64_t frames_ = 0;
  int doorbell_fd_ = -1;
  bool corrupt_ = false;
};

// Of one checkpoint of the stream, in pages.
struct StagingSize {
  size_t budget = 0;     // QEMU stalls the guest to stay below it; 0: it takes no checkpoints
  size_t overshoot = 0;  // has memory only while a checkpoint needs it

  [[nodiscard]] size_t capacity() const { return budget + overshoot; }
};

// The memory and the two doorbells of each of the guest's network cards, owned by falcond.
class VmRings {
 public:
  VmRings() = default;
  VmRings(const VmRings&) = delete;
  VmRings& operator=(const VmRings&) = delete;
  ~VmRings();

  // `ring_bytes`: capacity of each ring, a power of two. Errors: VM_LINK.
  Status Make(uint64_t ring_bytes, size_t cards = 1, StagingSize staging = {});
  // Empties the rings of all cards for a new guest. Only while no guest is attached.
  void Reset();
  // Empties deliver and egress under a guest that stands still and will look at them anew.
  void Restart();

  // Those of the next card; null: this is the last one.
  [[nodiscard]] VmRings* next() const { return next_.get(); }
  // What follows is of this card. One doorbell calls falcond for all.

  [[nodiscard]] FalconShm* shm() const { return shm_; }
  // The guest can overwrite the offset and capacity that `shm` states, but not this.
  [[nodiscard]] std::span<std::byte> bytes_of(int ring) const {
    const uint64_t offset = FALCON_CONTROL_BYTES + static_cast<uint64_t>(ring) * ring_bytes_;
    return {At<std::byte>(offset), ring_bytes_};
  }
  [[nodiscard]] FalconCheckpoint* checkpoint() const {
    return At<FalconCheckpoint>(FALCON_CHECKPOINT_AT);
  }
  [[nodiscard]] StagingSize staging() const { return staging_; }
  [[nodiscard]] uint64_t* staged_numbers() const { return At<uint64_t>(numbers_offset_); }
  [[nodiscard]] std::byte* staged_contents() const { return At<std::byte>(pages_offset_); }
  [[nodiscard]] uint64_t total_bytes() const { return total_bytes_; }
  [[nodiscard]] int memory_fd() const { return memory_fd_.get(); }
  [[nodiscard]] int to_falcond_fd() const { return to_falcond_.get(); }
  [[nodiscard]] int to_guest_fd() const { return to_guest_.get(); }

 private:
  Status MakeOne(uint64_t ring_bytes);
  template <typename T>
  [[nodiscard]] T* At(uint64_t offset) const {
    return reinterpret_cast<T*>(reinterpret_cast<std::byte*>(shm_) + offset);
  }

  FalconShm* shm_ = nullptr;
  uint64_t total_bytes_ = 0;
  uint64_t ring_bytes_ = 0;
  StagingSize staging_;
  uint64_t numbers_offset_ = 0, pages_offset_ = 0;
  UniqueFd memory_fd_;
  UniqueFd to_falcond_;
  UniqueFd to_guest_;
  std::unique_ptr<VmRings> next_;
};

void RingDoorbell(int fd);
void DrainDoorbell(int fd);

}  // namespace falcon
