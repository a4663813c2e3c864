// A passive backup's end of the checkpoint stream. Its QEMU is paused. An epoch is received whole,
// checked and acknowledged, and only then applied, so one that arrives in part changes nothing.
// With `durability: disk`, that of an epoch with a flush also waits until all disk pages so far
// are durable. It outlasts its primary, and offers its last epoch to the next one.
//
// An active backup has one while it is repaired (plane/repair/repairs.h). That ends with its
// primary.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "log/record_ring.h"
#include "pages/guest_memory.h"
#include "plane/stream/standby_devices.h"
#include "plane/stream/standby_disks.h"
#include "plane/stream/standby_memory.h"
#include "plane/stream/stream_link.h"

namespace falcon {

class Standby {
 public:
  struct Guest {
    std::shared_ptr<GuestMemory> memory;
    std::shared_ptr<StandbyDevices> devices;
    // The vm-sync whose state the guest has, or the RepairOrder::id.
    uint64_t since = 0;
    bool is_repaired = false;

    // Errors: GUEST_MEMORY.
    Status Open(const TransferOptions& session);
  };

  // `session`: the guest's last.
  Standby(const StreamParts& parts, const TransferOptions& session, Guest guest, Aside* aside,
          StreamAckWriter* acks, Nanoseconds now);

  int Poll(Nanoseconds now);
  // It takes no further epoch. It is soon settled().
  void End() {
    closing_ = true;
    ack_.ended = 1;
  }
  // It ends once it has acknowledged this epoch.
  void EndAfter(uint64_t epoch) { last_ = epoch; }
  [[nodiscard]] bool ended() const { return closing_; }
  // The RepairOrder::id; 0: the guest is passive.
  [[nodiscard]] uint64_t repair() const { return repair_; }
  [[nodiscard]] View view() const { return view_; }
  // The last epoch that is here whole; 0: none.
  [[nodiscard]] uint64_t accepted() const { return accepted_; }
  // It has ended, and memory and disks are those of its last epoch.
  [[nodiscard]] bool settled() const { return closing_ && in_place() && disks_.closed(); }
  // The memory is that of its last epoch.
  [[nodiscard]] bool in_place() const { return !applying_ && memory_.copies() == 0; }
  // While in_place(): the memory stays so until Release, and the file has the devices of the same
  // epoch. If more pages change than fit beside it, the hold is broken, or with `patient` epochs
  // wait for a while. Errors: SYNC_MEMORY.
  [[nodiscard]] Status Hold(bool patient, Nanoseconds now);
  // Returns whether the memory was held until now.
  bool Release();
  [[nodiscard]] const StandbyMemory& memory() const { return memory_; }
  [[nodiscard]] bool disks_hang() const {
    return disks_.failing() || disks_.waited() > parts_.options->stream_stuck;
  }
  // When the last epoch began to arrive; 0: none has, so QEMU has the device state already.
  [[nodiscard]] Nanoseconds epoch_at() const { return epoch_at_; }
  [[nodiscard]] Nanoseconds flushed_at() const { return flushed_at_; }
  [[nodiscard]] const StandbyDisks& disks() const { return disks_; }
  // For falcon-load-state. Errors: SYNC_MEMORY.
  [[nodiscard]] Status WriteDevices() { return devices_->WriteFile(true); }
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

 private:
  [[nodiscard]] bool Follows() const;
  void ReadFrom(Op since);
  void OfferToNewPrimary();
  [[nodiscard]] EpochHeader ReceivedHeader() const;
  [[nodiscard]] bool HasWholeEpoch() const;
  [[nodiscard]] std::span<std::byte> RoomFor(size_t bytes);
  Status Receive(Nanoseconds now, int* done);
  Status Accept(Nanoseconds now);
  [[nodiscard]] bool WaitsForHold(Nanoseconds now);
  void Apply(Nanoseconds now);
  void Acknowledge();

  StreamParts parts_;
  StreamAckWriter* acks_;
  StreamConnection primary_;
  View view_;
  GuestShape shape_;
  uint64_t repair_;
  uint64_t last_ = UINT64_MAX;

  RecordRingReader ring_;
  std::vector<std::byte> record_, received_;
  size_t received_bytes_ = 0;  // `received_` keeps its size, so that it is zeroed only once
  Nanoseconds receiving_since_ = 0;
  ParsedEpoch epoch_;
  size_t applied_ = 0;
  bool applying_ = false;
  uint64_t accepted_ = 0;
  StreamAck ack_;  // `ended`: for this primary
  bool closing_ = false;
  std::optional<StreamOffer> offer_;  // until the new primary sends something
  bool inherited_ = false;            // the last epoch is of an earlier primary
  bool ack_waits_ = false;

  StandbyMemory memory_;
  Nanoseconds patient_until_ = 0;  // of the hold
  StandbyDisks disks_;
  std::shared_ptr<StandbyDevices> devices_;
  Nanoseconds epoch_at_ = 0;
  Nanoseconds flushed_at_ = 0;  // when the last epoch with a flush was accepted
};

}  // namespace falcon
