// Input that QEMU gives straight to the NIC (`direct_mac` in vm/rings/checkpoint_layout.h).
//
// That is allowed only while the port would pass such a segment on unchanged and at once. QEMU may
// deliver one more after the permission ends. It precedes any later checkpoint or pause, and only
// checkpoints cover this primary's output, so it is like a frame that waited in the deliver ring.
#include <cstring>

#include "plane/port/guest_port.h"

namespace falcon {

void GuestPort::PollDirectInput() {
  if (commit_ == nullptr) return;
  const bool serves = replication_->leading() && running() && view_start() != 0 && admit_input_;
  const bool waits = isolated_ || input_held_ || held_op_ != 0 || resting_ || replays() ||
                     egress_waits() || events_->failed();
  const bool allowed = serves && !waits && !hears_predecessor_ && queue_.empty() &&
                       commit_->requires_checkpoints() && IsTransparent();
  checkpoints_.AllowDirectInput(allowed ? &macs_ : nullptr);
}

// Reports share the egress ring with responses, so that a request is never seen after its response.
bool GuestPort::TakeDirectReport(Frame frame, Nanoseconds now) {
  constexpr uint64_t kMark = FALCON_DIRECT_REPORT_MAC;
  if (frame.size() < kEthernetHeaderBytes || std::memcmp(frame.data(), &kMark, sizeof(Mac)) != 0)
    return false;
  const auto segment = std::span(normalised_).first(frame.size());
  std::memcpy(segment.data(), frame.data(), frame.size());
  std::memcpy(segment.data(), macs_.Of(frame).data(), sizeof(Mac));
  NoteArrival(segment);
  flows_->NoteDirect(segment, now);
  ++frames_in_;
  ++unlogged_frames_;
  return true;
}

}  // namespace falcon
