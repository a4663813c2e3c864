// What this replica's guest says, on its way to the network.
#include <algorithm>
#include <cstring>

#include "plane/port/guest_port.h"
#include "vm/packet/frame_content.h"
#include "vm/packet/large_frame.h"

namespace falcon {
namespace {

constexpr int kFramesPerRound = 128;
constexpr Nanoseconds kCheckInterval = 10 * kMillisecond;

}  // namespace

int GuestPort::PollEgress(Nanoseconds now) {
  if (rings_ == nullptr) return 0;
  wire_->BeginBurst();
  const int done = commit_ == nullptr ? TakeEgress(now) : CommitEgress(now);
  // The lease may have ended since the wire took its last frame.
  if (!wire_->EndBurst(done > 0 && IsLeased())) ++wire_errors_;
  return done;
}

int GuestPort::CommitEgress(Nanoseconds now) {
  int done = commit_->PollMarks(running());
  checkpoints_.AllowLargeFrames(wire_->segments() && !commit_->WantsMarks());
  done += commit_->Release(now);
  const int frames = egress_waits() ? 0 : TakeEgress(now);
  done += frames;
  if (running()) commit_->TellInput(delivered_op_, frames > 0, now);
  done += replication_->PostMarks();
  // Others may have said it before.
  return done + commit_->Release(now);
}

int GuestPort::TakeEgress(Nanoseconds now) {
  int frames = 0;
  for (; frames < kFramesPerRound; ++frames) {
    const Frame frame = egress_.Front();
    // In this order: QEMU answers a checkpoint before it passes on a frame of the next epoch.
    if (frame.empty() || checkpoints_.Answered()) break;
    deliver_.BeginBurst();
    if (!TakeDirectReport(frame, now)) flows_->FromGuest(frame, now);
    egress_.Pop();
  }
  egress_.Release();
  if (frames > 0) {
    deliver_.Ring();
    next_flow_tick_ = now;  // the next round finds the timers that these frames have set
  }
  if (egress_.corrupt()) events_->Fail({"VM_LINK", "the egress ring is corrupt"});
  return frames;
}

void GuestPort::ToWire(Frame frame) {
  if (commit_ == nullptr || (!options_.release_of_ports.empty() &&
                             commit_->ModeOf(PortOf(frame)) == ReleaseMode::kImmediate))
    return WriteIfLeased(frame);
  if (!commit_->Take(frame, input_op_)) ++frames_gated_;
}

void GuestPort::ToWireAtOnce(Frame frame) {
  if (commit_ != nullptr && commit_->IsEarlyReset(frame)) return ToWire(frame);
  if (!delivers_early_ || IsNeighbourTalk(frame, ParseFrame(frame))) return WriteIfLeased(frame);
  if (!commit_->TakeAck(frame, input_op_)) ++frames_gated_;
}

bool GuestPort::IsLeased() const {
  return replication_->leading() && gate_->MayRelease(clock_->Now());
}

void GuestPort::WriteIfLeased(Frame frame) {
  if (IsLeased()) {
    Write(frame);
  } else {
    ++frames_gated_;
  }
}

void GuestPort::Write(Frame frame) {
  if (commit_ != nullptr) flows_->Left(frame);
  if (isolated_) {
    ++frames_gated_;
  } else if (wire_->Write(frame)) {
    frames_out_ += SegmentsOf(frame);
  } else {
    ++wire_errors_;
  }
}

// What of the outputs is to be compared, and what comparing has shown, for the deciding thread.
void GuestPort::PollOutputs(Nanoseconds now) {
  if (rings_ == nullptr || events_->full()) return;
  Announce(now);
  if (flows_->HasVerdicts())
    flows_->TakeVerdicts(&events_->Emit(PlaneEvent::Kind::kVerdicts).bytes);
  // Guests that say something else until they are copies are not compared.
  if (commit_ != nullptr) return;
  if (!gate_->open() || guest_ != GuestMode::kRunning || now < next_check_) return;
  next_check_ = now + kCheckInterval;
  check_payload_.assign(sizeof(uint32_t), std::byte{0});
  check_tails_.clear();
  const auto self = static_cast<uint16_t>(options_.self);
  if (!flows_->CollectChecks(self, now, &check_payload_, &check_tails_)) return;
  const auto length = static_cast<uint32_t>(check_payload_.size() - sizeof(uint32_t));
  std::memcpy(check_payload_.data(), &length, sizeof length);
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kCheckDue);
  event.view = replication_->view();
  event.bytes = check_payload_;
  event.bytes.insert(event.bytes.end(), check_tails_.begin(), check_tails_.end());
}

void GuestPort::Isolate(bool isolated) {
  if (isolated_ && !isolated) announcer_.Begin(clock_->Now());
  isolated_ = isolated;
}

void GuestPort::Announce(Nanoseconds now) {
  if (!gate_->open() || isolated_) return;
  for (const auto& frame : announcer_.Poll(flows_->stations(), now)) WriteIfLeased(frame);
}

}  // namespace falcon
