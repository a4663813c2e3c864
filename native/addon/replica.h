// The bridge to a real replica's data plane. It decides nothing: options in, commands in, events
// out.
#pragma once

#include <napi.h>

#include <atomic>
#include <memory>

#include "plane/reactor.h"

namespace falcon::addon {

class Replica : public Napi::ObjectWrap<Replica> {
 public:
  using ReadMore = void (*)(const Napi::Object& from, ReactorOptions* options);

  static Napi::Function Define(Napi::Env env, ReadMore read_more = nullptr);
  explicit Replica(const Napi::CallbackInfo& info);
  ~Replica() override;

 private:
  Napi::Value Start(const Napi::CallbackInfo& info);
  Napi::Value Command(const Napi::CallbackInfo& info);
  Napi::Value Connect(const Napi::CallbackInfo& info);
  Napi::Value Tick(const Napi::CallbackInfo& info);
  Napi::Value Progress(const Napi::CallbackInfo& info);
  Napi::Value Counters(const Napi::CallbackInfo& info);
  Napi::Value Latencies(const Napi::CallbackInfo& info);
  Napi::Value Outputs(const Napi::CallbackInfo& info);
  Napi::Value LoadResults(const Napi::CallbackInfo& info);
  Napi::Value Recovered(const Napi::CallbackInfo& info);
  Napi::Value ReadLog(const Napi::CallbackInfo& info);
  Napi::Value Descriptor(const Napi::CallbackInfo& info);
  Napi::Value TcpDescriptor(const Napi::CallbackInfo& info);
  Napi::Value SetRoute(const Napi::CallbackInfo& info);
  Napi::Value Link(const Napi::CallbackInfo& info);
  Napi::Value TapFds(const Napi::CallbackInfo& info);
  Napi::Value ExpectVm(const Napi::CallbackInfo& info);
  Napi::Value TakeStream(const Napi::CallbackInfo& info);
  Napi::Value RestoreTaps(const Napi::CallbackInfo& info);
  Napi::Value TakeSourceAddresses(const Napi::CallbackInfo& info);
  Napi::Value StartLoad(const Napi::CallbackInfo& info);
  Napi::Value Close(const Napi::CallbackInfo& info);
  void Deliver(Napi::Env env, Napi::Function callback);
  void Stop();

  // One call to JavaScript is under way for all that has happened: it takes everything when it
  // runs.
  std::atomic<bool> calling_{false};
  Napi::ThreadSafeFunction to_javascript_;
  bool started_ = false;
  // Last: it is destroyed first, and its thread with it, while what it notifies still exists.
  std::unique_ptr<Reactor> reactor_;
};

}  // namespace falcon::addon
