// The backup's side of a repair (repairs.h).
#pragma once

#include <memory>
#include <vector>

#include "log/record_ring.h"
#include "plane/repair/guest_pages.h"
#include "plane/repair/repair_messages.h"
#include "plane/repair/repair_parts.h"

namespace falcon {

class RepairTarget {
 public:
  enum class Step : uint8_t {
    kIdle,
    kAsked,
    kRefusing,   // that waits for room in the fabric
    kDigesting,  // the pages that the guest has written
    kReporting,
    kReceiving,  // epochs
    kSettling,   // the last is being applied
  };

  // `parts` outlives this.
  explicit RepairTarget(RepairParts* parts) : parts_(parts) {}

  // The guest has had a session, or is gone.
  void Forget() { devices_epoch_ = 0; }

  // ---- commands, one of which follows each kRepairAsked
  // The guest is paused, and its dirty log is collected. Answered by kEpochSettled. Unless that has
  // a failure the guest is passive, and kRepairOver follows.
  void Accept() { accepted_ = true; }
  void Refuse();

  int Poll();
  [[nodiscard]] Step step() const { return step_; }
  [[nodiscard]] Nanoseconds NextDeadline(Nanoseconds now) const;

 private:
  void TakeOrder();
  [[nodiscard]] Status MayBegin() const;
  void Begin();
  // Returns false if the repair has ended.
  bool FollowOrder();
  Status Digest(int* done);
  void PostReport(int* done);
  void Settle();
  [[nodiscard]] Standby* standby() const;

  RepairParts* parts_;
  Step step_ = Step::kIdle;
  bool accepted_ = false;  // and not answered yet
  RepairOrder order_;
  StreamConnection primary_;
  uint64_t devices_epoch_ = 0;  // as in RepairReportHeader

  std::unique_ptr<GuestPages> pages_;
  std::unique_ptr<PartHasher> hasher_;
  size_t digested_ = 0;
  RecordRingWriter ring_;
  std::vector<std::byte> report_;
  size_t posted_ = 0;
  // The fabric may read the report until then.
  StreamConnection reported_to_;
  uint64_t report_ticket_ = 0;
};

}  // namespace falcon
