// A verbs fabric of its own for `falcon doctor`. It shares nothing with a running replica.
#pragma once

#include <napi.h>

#include <memory>

#include "fabric/fabric.h"

namespace falcon::addon {

// new RdmaProbe(verbs options, self, bytes of one write). Calls block and throw coded errors.
class RdmaProbe : public Napi::ObjectWrap<RdmaProbe> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit RdmaProbe(const Napi::CallbackInfo& info);

 private:
  Napi::Value Link(const Napi::CallbackInfo& info);
  Napi::Value Descriptor(const Napi::CallbackInfo& info);
  void Connect(const Napi::CallbackInfo& info);      // (peer, connection, descriptor)
  Napi::Value Echo(const Napi::CallbackInfo& info);  // (peer, bytes): writes, then reads back
  void SendRecords(const Napi::CallbackInfo& info);  // (peer): see ProbeRing
  void Close(const Napi::CallbackInfo& info);
  bool ThrowIfClosed(Napi::Env env) const;

  std::unique_ptr<Fabric> fabric_;
};

}  // namespace falcon::addon
