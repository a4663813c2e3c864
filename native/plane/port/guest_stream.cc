// The port's part in the checkpoint stream (stream.h): the flows and frames of each epoch on a
// primary, and a guest that is passive.
#include <algorithm>

#include "os/check.h"
#include "plane/port/guest_port.h"

namespace falcon {
namespace {

constexpr Nanoseconds kTapLook = kMillisecond;
constexpr int kTapFramesPerRound = 128;

}  // namespace

Status GuestPort::CaptureEpoch(const Checkpoint& checkpoint, bool whole,
                               std::vector<std::byte>* state, Nanoseconds now) {
  FALCON_CHECK(cut_input_.empty());  // it precedes the view-start
  TakeEgressUntil(checkpoint, now);
  std::vector<std::byte> flows;
  flows_->SaveChanges(&flows, whole, now);
  return AppendState(&checkpoint, flows, state, now);
}

Status GuestPort::KeepState(std::span<const std::byte> state, Op boot_op, Nanoseconds now) {
  PortState parsed;
  if (Status s = parsed.Parse(state); !s.ok()) return s;
  // A table that cannot take the primary's flows must not find that out in a failover.
  if (Status s = flows_->Load(parsed.flows, now); !s.ok()) return s;
  flows_->Reset();
  Owes(parsed, now);
  kept_ = {held_op_, held_op_, {state.begin(), state.end()}, std::nullopt};
  cut_input_.Clear();
  boot_op_ = boot_op;
  guest_ = GuestMode::kPassive;
  GoOn();
  return Ok();
}

void GuestPort::KeepOwnState(Nanoseconds now) {
  FALCON_CHECK(MayKeepOwnState());
  kept_ = {delivered_op_, commit_->since(), {}, std::nullopt, true, now};
  guest_ = GuestMode::kPassive;
}

Status GuestPort::KeepEpoch(Op op, std::span<const std::byte> state, Nanoseconds now) {
  FALCON_CHECK(passive() && op <= delivered_op_);
  if (op < kept_.op) return {"SYNC_PEER", "an epoch goes back in the log"};
  PortState parsed;
  if (Status s = parsed.Parse(state); !s.ok()) return s;
  if (kept_.flows.has_value()) {
    if (Status s = kept_.flows->Apply(parsed.flows); !s.ok()) return s;
  } else {
    FlowMirror first;
    if (Status s = first.Apply(parsed.flows); !s.ok()) return s;
    kept_.flows = std::move(first);
  }
  if (std::exchange(kept_.own_since, 0) != 0) flows_->Reset();
  Owes(parsed, now);
  parsed.flows = {};
  // An epoch that follows a cut is of a later primary, which has had all acknowledged input.
  cut_input_.Clear();
  kept_.op = op;
  if (!kept_.is_repaired) kept_.since = std::min(op, replication_->commit_op());
  kept_.state.clear();
  parsed.AppendTo(&kept_.state);
  return Ok();
}

Status GuestPort::LoadKept(Nanoseconds now) {
  if (kept_.own_since != 0) {
    guest_ = GuestMode::kRunning;
    next_flow_tick_ = 0;
    deliver_.GoOn(now);
    flows_->Stood(now - kept_.own_since, now);
    return Ok();
  }
  PortState parsed;
  if (Status s = parsed.Parse(kept_.state); !s.ok()) return s;
  std::vector<std::byte> flows;
  if (kept_.flows.has_value()) {
    kept_.flows->Assemble(&flows);
    parsed.flows = flows;
  }
  // Only a backup's table takes it upon itself to repeat input that the guest has dropped.
  flows_->SetRole(FlowRole::kBackup);
  Status loaded = Load(parsed, now);
  if (replication_->leading()) flows_->SetRole(FlowRole::kPrimary);
  return loaded;
}

Status GuestPort::Activate(Nanoseconds now) {
  FALCON_CHECK(passive());
  if (Status s = LoadKept(now); !s.ok()) return s;
  // A guest may be repaired again while it replays.
  replays_until_ = std::max(replays_until_, delivered_op_);
  delivered_op_ = kept_.op;
  catches_up_ = true;
  SpeaksSince(kept_.since);
  kept_ = {};
  return Ok();
}

// A paused QEMU does not read its taps. What waited there would pass for new after a failover.
int GuestPort::PollTaps(Nanoseconds now) {
  if (now < next_tap_look_) return 0;
  for (int frames = 0; frames < kTapFramesPerRound; ++frames) {
    const Frame frame = wire_->Read();
    if (frame.empty()) {
      next_tap_look_ = now + kTapLook;
      return frames;
    }
    TakeIngress(frame, now);
  }
  return kTapFramesPerRound;
}

}  // namespace falcon
