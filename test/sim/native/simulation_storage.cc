// The part of Simulation that handles guests' disks and snapshots of the log's storage.
#include "addon/convert.h"
#include "os/check.h"
#include "sim/native/simulation.h"

namespace falcon::addon {

Napi::Value Simulation::AttachDisk(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  const IntentFile intents{info[3].As<Napi::String>().Utf8Value(), info[4].ToNumber().Int64Value()};
  node.guest.service().disk().Open(info[1].As<Napi::String>().Utf8Value(),
                                   info[2].ToNumber().Uint32Value(), intents, &node.clock);
  return info.Env().Undefined();
}

Napi::Value Simulation::SyncDisk(const Napi::CallbackInfo& info) {
  At(info).guest.service().disk().Sync();
  return info.Env().Undefined();
}

Napi::Value Simulation::WriteUnflushed(const Napi::CallbackInfo& info) {
  At(info).guest.service().disk().Write(info[1].ToNumber().Uint32Value(),
                                        info[2].ToNumber().Uint32Value());
  return info.Env().Undefined();
}

Napi::Value Simulation::LoseUnflushed(const Napi::CallbackInfo& info) {
  const size_t lost = At(info).guest.service().disk().LosePower(random_());
  return Napi::Number::New(info.Env(), static_cast<double>(lost));
}

Napi::Value Simulation::ReadImage(const Napi::CallbackInfo& info) {
  if (Throw(info.Env(), ReadSparseImage(info[0].As<Napi::String>().Utf8Value(), &image_)))
    return info.Env().Null();
  return Napi::Buffer<std::byte>::Copy(info.Env(), image_.data(), image_.size());
}

Napi::Value Simulation::SnapshotLog(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  node.snapshot.clear();
  for (const std::string& path : node.storage->Paths())
    node.snapshot[path] = node.storage->Contents(path);
  return info.Env().Undefined();
}

Napi::Value Simulation::RestoreLog(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  FALCON_CHECK(node.plane == nullptr);
  SimStorage& storage = *node.storage;
  for (const std::string& path : storage.Paths()) FALCON_CHECK(storage.Remove(path) == 0);
  for (const auto& [path, bytes] : node.snapshot) {
    FALCON_CHECK(storage.Close(storage.Open(path, true)) == 0);
    storage.SetContents(path, bytes);
  }
  FALCON_CHECK(storage.ForceDirectory(kWalDirectory) == 0);
  return info.Env().Undefined();
}

}  // namespace falcon::addon
