// The part of Simulation that lets checkers watch guests and the checkpoint stream from outside.
#include <cstring>

#include "os/check.h"
#include "sim/native/simulation.h"

namespace falcon::addon {
namespace {

constexpr size_t kObservedFields = 9;

Napi::Object StateObject(Napi::Env env, const SimGuest::State& state) {
  Napi::Object object = Napi::Object::New(env);
  object.Set("frames", static_cast<double>(state.frames));
  object.Set("digest", state.digest);
  object.Set("memory", state.memory);
  object.Set("disk", state.disk);
  object.Set("devices", state.devices);
  return object;
}

const StandbyMemory* StandbyMemoryOf(DataPlane* plane) {
  const Standby* standby = plane == nullptr ? nullptr : plane->stream().standby();
  return standby == nullptr ? nullptr : &standby->memory();
}

}  // namespace

Napi::Value Simulation::Observe(const Napi::CallbackInfo& info) {
  auto rows = info[0].As<Napi::Float64Array>();
  FALCON_CHECK(rows.ElementLength() == members_ * kObservedFields);
  for (size_t i = 0; i < members_; ++i) {
    Node& node = nodes_[i];
    const std::span row(rows.Data() + i * kObservedFields, kObservedFields);
    node.clock.now = static_cast<Nanoseconds>(row[0]);
    row[1] = node.plane != nullptr && node.plane->MayRelease() ? 1 : 0;
    row[2] = static_cast<double>(node.guest.service().frames());
    row[3] = node.guest.service().digest();
    row[4] = static_cast<double>(node.wire.outputs.size());
    const SimGuest::Head head = node.guest.ReadHead(StandbyMemoryOf(node.plane.get()));
    row[5] = static_cast<double>(head.frames);
    row[6] = static_cast<double>(head.digest);
    row[7] = static_cast<double>(head.stamp);
    row[8] = node.guest.checkpoint_requested() ? 1 : 0;
  }
  return info.Env().Undefined();
}

Napi::Value Simulation::GuestState(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  return StateObject(info.Env(), node.guest.CurrentState(StandbyMemoryOf(node.plane.get())));
}

Napi::Value Simulation::CheckpointState(const Napi::CallbackInfo& info) {
  const auto stamp = static_cast<size_t>(info[0].ToNumber().DoubleValue());
  if (stamp == 0 || stamp > history_.taken.size()) return info.Env().Null();
  return StateObject(info.Env(), history_.taken[stamp - 1]);
}

Napi::Value Simulation::SessionStamp(const Napi::CallbackInfo& info) {
  const auto stamp = history_.of_sessions.find(static_cast<Op>(info[0].ToNumber().DoubleValue()));
  if (stamp == history_.of_sessions.end()) return info.Env().Null();
  return Napi::Number::New(info.Env(), static_cast<double>(stamp->second));
}

Napi::Value Simulation::CheckpointCounts(const Napi::CallbackInfo& info) {
  Napi::Object object = Napi::Object::New(info.Env());
  object.Set("epochs", static_cast<double>(history_.taken.size()));
  object.Set("notRunning", history_.not_running);
  object.Set("tooLarge", history_.too_large);
  object.Set("stalls", history_.stalls);
  return object;
}

Napi::Value Simulation::LastAck(const Napi::CallbackInfo& info) {
  const Node& node = At(info);
  const size_t at = StreamLayout(node.options).AckAt(At(info, 1).options.self);
  StreamAck ack;
  std::memcpy(&ack, node.fabric->region(0).data() + at, sizeof ack);
  Napi::Object object = Napi::Object::New(info.Env());
  object.Set("consumed", static_cast<double>(ack.consumed));
  object.Set("epoch", static_cast<double>(ack.epoch));
  return object;
}

Napi::Value Simulation::RepairSteps(const Napi::CallbackInfo& info) {
  Node& backup = At(info, 1);
  Napi::Object object = Napi::Object::New(info.Env());
  for (const auto& source : At(info).plane->sessions().repairs().sources()) {
    if (source->peer() == backup.options.self)
      object.Set("source", static_cast<double>(source->step()));
  }
  object.Set("target", static_cast<double>(backup.plane->sessions().repairs().target().step()));
  return object;
}

Napi::Value Simulation::WriteBurst(const Napi::CallbackInfo& info) {
  At(info).guest.WriteBurst(info[1].ToNumber().Uint32Value());
  return info.Env().Undefined();
}

}  // namespace falcon::addon
