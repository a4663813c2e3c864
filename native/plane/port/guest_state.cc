// What travels with a guest beside its memory and its devices: connections, and frames that wait in
// the rings.
#include <algorithm>
#include <cstring>

#include "os/check.h"
#include "plane/port/guest_port.h"
#include "plane/transfer/verify.h"

namespace falcon {

void GuestPort::Rest() {
  if (resting_ || !(running() || passive())) return;
  resting_ = true;
  rested_since_ = clock_->Now();
}

void GuestPort::GoOn() {
  held_op_ = 0;
  deliver_.GoOn(clock_->Now());
  if (!resting_) return;
  resting_ = false;
  catches_up_ = true;
  next_flow_tick_ = 0;
  const Nanoseconds now = clock_->Now();
  flows_->Stood(now - rested_since_, now);
}

void GuestPort::Outrun() {
  guest_ = GuestMode::kNone;
  boot_op_ = 0;
  resting_ = false;
}

Status GuestPort::CaptureState(const Checkpoint* checkpoint, std::vector<std::byte>* state,
                               Nanoseconds now) {
  FALCON_CHECK(!running() || cut_input_.empty());  // it precedes the view-start
  if (checkpoint != nullptr) TakeEgressUntil(*checkpoint, now);
  while (checkpoint == nullptr && PollEgress(now) > 0) {
  }
  if (commit_ != nullptr) commit_->Captured(held_op_);
  std::vector<std::byte> flows;
  flows_->Save(&flows, now);
  return AppendState(checkpoint, flows, state, now);
}

// The guest runs again by now. The flows must see nothing that it sent after the pause.
void GuestPort::TakeEgressUntil(const Checkpoint& checkpoint, Nanoseconds now) {
  egress_.StopAt(checkpoint.egress_tails);
  while (TakeEgress(now) > 0) {
  }
  egress_.StopAt({});
}

// What the guest was given since the pause counts as still waiting.
Status GuestPort::AppendState(const Checkpoint* checkpoint, std::span<const std::byte> flows,
                              std::vector<std::byte>* state, Nanoseconds now) {
  std::vector<std::byte> frames;
  std::vector<std::byte> builtin;
  const bool copied = checkpoint == nullptr
                          ? deliver_.CopyWaiting(&frames)
                          : deliver_.CopyWaiting(&frames, checkpoint->deliver_heads);
  if (!copied) return {"VM_LINK", "the frames that waited at a checkpoint are overwritten"};
  if (builtin_ != nullptr && checkpoint == nullptr) builtin_->Save(&builtin);
  if (builtin_ != nullptr && checkpoint != nullptr) builtin_->SaveAtCheckpoint(&builtin);
  PortState{OwesMs(now), flows, frames, builtin_ != nullptr ? builtin : flows_->stations().bytes()}
      .AppendTo(state);
  return Ok();
}

std::vector<std::byte> GuestPort::LeaveGuest() {
  if (rings_ == nullptr || !running() || !cut_input_.empty()) return {};
  std::vector<std::byte> state;
  if (!CaptureState(nullptr, &state, clock_->Now()).ok()) return {};
  return state;
}

uint32_t GuestPort::OwesMs(Nanoseconds now) const {
  const FlowCounters counters = flows_->counters();
  uint32_t owes_ms = 0;
  for (const Nanoseconds since : {counters.asked_since, counters.refuses_since}) {
    if (since != 0)
      owes_ms = std::max(owes_ms, static_cast<uint32_t>(1 + (now - since) / kMillisecond));
  }
  return owes_ms;
}

void GuestPort::Owes(const PortState& state, Nanoseconds now) {
  flows_->Owes(state.owes_ms == 0 ? 0 : now - state.owes_ms * kMillisecond);
}

PlaneFacts GuestPort::CaptureFacts(Nanoseconds now) {
  while (PollEgress(now) > 0) {
  }
  PlaneFacts facts;
  flows_->Facts(&facts.flows);
  std::vector<std::byte> frames;
  if (!deliver_.CopyWaiting(&frames)) events_->Fail({"VM_LINK", "the deliver ring is corrupt"});
  for (auto rest = std::span<const std::byte>(frames); rest.size() >= sizeof(uint32_t);) {
    uint32_t length = 0;
    std::memcpy(&length, rest.data(), sizeof length);
    rest = rest.subspan(std::min(sizeof length + length, rest.size()));
    ++facts.frames_waiting;
  }
  if (builtin_ != nullptr) builtin_->SaveFacts(&facts.builtin);
  return facts;
}

void GuestPort::RestartRings() {
  if (rings_ == nullptr) return;
  rings_->Restart();
  deliver_.Attach(*rings_, FALCON_RING_DELIVER);
  egress_.Attach(*rings_, FALCON_RING_EGRESS);
  if (builtin_ != nullptr) builtin_->Attach(rings_);
}

Status GuestPort::InstallState(std::span<const std::byte> state, Op boot_op, Nanoseconds now) {
  PortState parsed;
  if (Status s = parsed.Parse(state); !s.ok()) return s;
  const Op since = held_op_;
  if (Status s = Load(parsed, now); !s.ok()) return s;
  cut_input_.Clear();
  boot_op_ = boot_op;
  SpeaksSince(since);
  return Ok();
}

Status GuestPort::Load(const PortState& state, Nanoseconds now) {
  if (Status s = flows_->Load(state.flows, now); !s.ok()) return s;
  Owes(state, now);
  for (auto frames = state.frames; !frames.empty();) {
    if (!deliver_.Push(TakeFrame(&frames))) return {"SYNC_PEER", "a frame does not fit"};
  }
  deliver_.Ring();
  if (builtin_ == nullptr) flows_->stations().Load(state.builtin);
  if (builtin_ != nullptr && !builtin_->Load(state.builtin))
    return {"SYNC_PEER", "not the state of the built-in service"};
  guest_ = GuestMode::kRunning;
  input_op_ = std::max(input_op_, delivered_op_);
  next_flow_tick_ = 0;
  GoOn();
  return Ok();
}

}  // namespace falcon
