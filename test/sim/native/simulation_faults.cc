// The part of Simulation that makes a host fail without dying.
#include <cerrno>

#include "addon/convert.h"
#include "sim/native/simulation.h"

namespace falcon::addon {

Napi::Value Simulation::SetFaults(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  const auto faults = info[1].As<Napi::Object>();
  node.hypervisor_hangs = Flag(faults, "hypervisorHangs");
  node.plane_writes_fail = Flag(faults, "planeWritesFail");
  node.receives = !Flag(faults, "lanDropsInput");
  node.wire.transmits = !Flag(faults, "lanDropsOutput");
  node.guest.service().DisableNic(Flag(faults, "nicDisabled"));
  node.guest.SetFaults({Flag(faults, "checkpointsHang"), Flag(faults, "deviceRemoved")});
  node.storage->SetCapacity(Flag(faults, "logFull") ? 0 : UINT64_MAX);
  node.storage->FailForces(Flag(faults, "logFails") ? EIO : 0);
  return info.Env().Undefined();
}

Napi::Value Simulation::LeakAcks(const Napi::CallbackInfo& info) {
  for (Node& node : nodes_) {
    node.guest.service().Tap([&node](const sim::Bytes& frame) {
      if (ParseFrame(frame).SeqLength() == 0 && node.plane->MayRelease()) node.wire.Write(frame);
    });
  }
  return info.Env().Undefined();
}

}  // namespace falcon::addon
