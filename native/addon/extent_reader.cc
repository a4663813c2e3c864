#include "addon/extent_reader.h"

#include <span>

#include "addon/convert.h"
#include "pages/extent_digests.h"

namespace falcon::addon {
namespace {

class ExtentReader : public Napi::AsyncWorker {
 public:
  ExtentReader(Napi::Env env, int fd, size_t extent)
      : AsyncWorker(env), result_(env), fd_(fd), extent_(extent) {}

  [[nodiscard]] Napi::Promise promise() const { return result_.Promise(); }

 private:
  void Execute() override { found_ = DigestExtent(fd_, extent_); }

  void OnOK() override {
    const auto bytes = std::as_bytes(std::span(found_.pages));
    Napi::Object result = Napi::Object::New(Env());
    result.Set("pages", Napi::Buffer<std::byte>::Copy(Env(), bytes.data(), bytes.size()));
    result.Set("holes", static_cast<double>(found_.holes));
    result_.Resolve(result);
  }

  Napi::Promise::Deferred result_;
  int fd_;
  size_t extent_;
  ExtentDigests found_;
};

}  // namespace

Napi::Value ReadExtent(const Napi::CallbackInfo& info) {
  if (Throw(info.Env(), StartDigests())) return info.Env().Null();
  // It deletes itself.
  auto* reader = new ExtentReader(info.Env(), info[0].ToNumber().Int32Value(),
                                  static_cast<size_t>(info[1].ToNumber().Int64Value()));
  reader->Queue();
  return reader->promise();
}

}  // namespace falcon::addon
