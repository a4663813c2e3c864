#include "addon/rdma_probe.h"

#include <vector>

#include "addon/convert.h"
#include "fabric/verbs.h"
#include "log/ring_probe.h"

namespace falcon::addon {
namespace {

PeerId PeerIn(const Napi::Value& value) {
  return static_cast<PeerId>(value.ToNumber().Uint32Value());
}

Status WriteAndRead(Fabric& fabric, PeerId peer, std::span<const std::byte> bytes,
                    std::span<std::byte> into) {
  if (Status s = fabric.Write(peer, {0, 0}, std::span(&bytes, 1)); !s.ok()) return s;
  if (Status s = fabric.Read(peer, {0, 0}, into); !s.ok()) return s;
  return AwaitCompletions(fabric, peer);
}

}  // namespace

Napi::Function RdmaProbe::Define(Napi::Env env) {
  return DefineClass(
      env, "RdmaProbe",
      {InstanceMethod("link", &RdmaProbe::Link),
       InstanceMethod("descriptor", &RdmaProbe::Descriptor),
       InstanceMethod("connect", &RdmaProbe::Connect), InstanceMethod("echo", &RdmaProbe::Echo),
       InstanceMethod("sendRecords", &RdmaProbe::SendRecords),
       InstanceMethod("close", &RdmaProbe::Close)});
}

RdmaProbe::RdmaProbe(const Napi::CallbackInfo& info) : Napi::ObjectWrap<RdmaProbe>(info) {
  Status status = MakeVerbsFabric(ReadVerbsOptions(info[0]), PeerIn(info[1]), &fabric_);
  if (status.ok()) status = fabric_->AddRegion(0, info[2].ToNumber().Uint32Value());
  if (Throw(info.Env(), status)) fabric_.reset();
}

bool RdmaProbe::ThrowIfClosed(Napi::Env env) const {
  return fabric_ == nullptr && Throw(env, {"FABRIC_DOWN", "the probe is closed"});
}

Napi::Value RdmaProbe::Link(const Napi::CallbackInfo& info) {
  if (ThrowIfClosed(info.Env())) return {};
  return LinkObject(info.Env(), static_cast<VerbsFabric&>(*fabric_).link());
}

Napi::Value RdmaProbe::Descriptor(const Napi::CallbackInfo& info) {
  if (ThrowIfClosed(info.Env())) return {};
  return Napi::String::New(info.Env(), fabric_->Descriptor());
}

void RdmaProbe::Connect(const Napi::CallbackInfo& info) {
  if (ThrowIfClosed(info.Env())) return;
  const PeerId peer = PeerIn(info[0]);
  const auto connection = static_cast<uint64_t>(info[1].ToNumber().Int64Value());
  const std::string descriptor = info[2].ToString();
  Status status = fabric_->Prepare(peer, descriptor);
  if (status.ok()) status = fabric_->Connect(peer, connection, descriptor);
  Throw(info.Env(), status);
}

Napi::Value RdmaProbe::Echo(const Napi::CallbackInfo& info) {
  if (ThrowIfClosed(info.Env())) return {};
  const std::span<const std::byte> bytes = BytesOf(info[1]);
  std::vector<std::byte> back(bytes.size());
  if (Throw(info.Env(), WriteAndRead(*fabric_, PeerIn(info[0]), bytes, back))) return {};
  return Napi::Buffer<std::byte>::Copy(info.Env(), back.data(), back.size());
}

void RdmaProbe::SendRecords(const Napi::CallbackInfo& info) {
  if (ThrowIfClosed(info.Env())) return;
  Throw(info.Env(), ProbeRing(*fabric_, PeerIn(info[0])));
}

void RdmaProbe::Close(const Napi::CallbackInfo& /*info*/) { fabric_.reset(); }

}  // namespace falcon::addon
