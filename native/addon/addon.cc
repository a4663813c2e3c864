// What the addon exports. src/adapters/addon/native.ts is its one declaration file.
#include "addon/addon.h"

#include <napi.h>
#include <sys/file.h>
#include <unistd.h>

#include <cerrno>

#include "addon/allocator.h"
#include "addon/convert.h"
#include "addon/descriptors.h"
#include "addon/extent_reader.h"
#include "addon/host_watcher.h"
#include "addon/rdma_probe.h"
#include "addon/replica.h"
#include "os/clock.h"
#include "os/memory_file.h"
#include "os/numa.h"
#include "os/realtime.h"

namespace falcon::addon {
namespace {

Napi::Value Now(const Napi::CallbackInfo& info) {
  return Napi::Number::New(info.Env(), static_cast<double>(MonotonicNow()));
}

// makeRealtime(): whether the calling thread, which takes the decisions, is one now.
Napi::Value Realtime(const Napi::CallbackInfo& info) {
  return Napi::Boolean::New(info.Env(), MakeRealtime(RealtimePriority::kDecisions));
}

// shareRealtimeBudget(fd): 0, or errno.
Napi::Value ShareBudget(const Napi::CallbackInfo& info) {
  return Napi::Number::New(info.Env(),
                           ShareRealtimeBudget(info[0].As<Napi::Number>().Int32Value()));
}

// lockFile(fd): 0 if the open file is now locked for this process alone, else errno. The kernel
// gives the lock back when the file is closed, so when the process ends, too.
Napi::Value LockFile(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>().Int32Value();
  const auto result = TEMP_FAILURE_RETRY(::flock(fd, LOCK_EX | LOCK_NB));
  return Napi::Number::New(info.Env(), result == 0 ? 0 : errno);
}

// redirect(from, to): what is written to the descriptor `to` goes to the open file `from` from now
// on; at no instant is `to` closed. 0, or errno.
Napi::Value Redirect(const Napi::CallbackInfo& info) {
  const int from = info[0].As<Napi::Number>().Int32Value();
  const int to = info[1].As<Napi::Number>().Int32Value();
  return Napi::Number::New(info.Env(), ::dup2(from, to) == to ? 0 : errno);
}

// dataBytes(fd): the size of the file without its holes, or a negative errno.
Napi::Value DataBytes(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>().Int32Value();
  off_t sum = 0;
  for (off_t hole = 0;;) {
    const off_t data = ::lseek(fd, hole, SEEK_DATA);
    hole = data < 0 ? data : ::lseek(fd, data, SEEK_HOLE);
    if (hole < 0)
      return Napi::Number::New(info.Env(), static_cast<double>(errno == ENXIO ? sum : -errno));
    sum += hole - data;
  }
}

// exemptFromNumaBalancing(fd, bytes)
void ExemptFile(const Napi::CallbackInfo& info) {
  ExemptFromNumaBalancing(info[0].As<Napi::Number>().Int32Value(),
                          static_cast<size_t>(info[1].As<Napi::Number>().Int64Value()));
}

Napi::Value Descriptor(Napi::Env env, UniqueFd fd, const std::string& why) {
  if (!fd.valid() && Throw(env, {"GUEST_MEMORY", why})) return env.Null();
  return Napi::Number::New(env, fd.Release());
}

// makeAnonymousFile(name): its descriptor.
Napi::Value AnonymousFile(const Napi::CallbackInfo& info) {
  UniqueFd fd = MakeAnonymousFile(info[0].As<Napi::String>());
  return Descriptor(info.Env(), std::move(fd), ErrnoText("memfd_create", errno));
}

// makeMemoryFile(path, bytes): the descriptor of an empty file that has room for so much.
Napi::Value MemoryFile(const Napi::CallbackInfo& info) {
  const std::string path = info[0].As<Napi::String>();
  const auto bytes = static_cast<uint64_t>(info[1].As<Napi::Number>().Int64Value());
  std::string why;
  UniqueFd fd = MakeMemoryFile(path, bytes, &why);
  if (const uint64_t room = RoomOf(fd.get()); fd.valid() && room < bytes) {
    why = "the host has " + std::to_string(room) + " bytes free, " + std::to_string(bytes) +
          " are needed";
    ::unlink(path.c_str());
    fd.Reset();
  }
  return Descriptor(info.Env(), std::move(fd), why);
}

Napi::Value SpareMemory(const Napi::CallbackInfo& info) {
  return Napi::Number::New(info.Env(), static_cast<double>(SpareMemoryBytes()));
}

}  // namespace

Napi::Object Init(Napi::Env env, Napi::Object exports) {
  KeepFreedMemory();
  ExportDescriptors(env, exports);
  exports.Set("Replica", Replica::Define(env));
  exports.Set("RdmaProbe", RdmaProbe::Define(env));
  exports.Set("HostWatcher", HostWatcher::Define(env));
  exports.Set("handleMemoryErrors",
              Napi::Function::New(env, HandleMemoryErrors, "handleMemoryErrors"));
  Napi::Array fields = Napi::Array::New(env, kProgressFields.size());
  for (uint32_t i = 0; i < kProgressFields.size(); ++i) fields.Set(i, kProgressFields[i]);
  exports.Set("progressFields", fields);
  exports.Set("progressMembers", static_cast<double>(kMaxMembers));
  exports.Set("digestExtent", Napi::Function::New(env, ReadExtent, "digestExtent"));
  exports.Set("lockFile", Napi::Function::New(env, LockFile, "lockFile"));
  exports.Set("dataBytes", Napi::Function::New(env, DataBytes, "dataBytes"));
  exports.Set("makeRealtime", Napi::Function::New(env, Realtime, "makeRealtime"));
  exports.Set("shareRealtimeBudget", Napi::Function::New(env, ShareBudget, "shareRealtimeBudget"));
  exports.Set("redirect", Napi::Function::New(env, Redirect, "redirect"));
  exports.Set("exemptFromNumaBalancing",
              Napi::Function::New(env, ExemptFile, "exemptFromNumaBalancing"));
  exports.Set("makeAnonymousFile", Napi::Function::New(env, AnonymousFile, "makeAnonymousFile"));
  exports.Set("makeMemoryFile", Napi::Function::New(env, MemoryFile, "makeMemoryFile"));
  exports.Set("spareMemoryBytes", Napi::Function::New(env, SpareMemory, "spareMemoryBytes"));
  exports.Set("monotonicNs", Napi::Function::New(env, Now, "monotonicNs"));
  return exports;
}

}  // namespace falcon::addon
