// What both addons export: falcon.node (module.cc), and falcon-test.node (test_module.cc).
#pragma once

#include <napi.h>

namespace falcon::addon {

Napi::Object Init(Napi::Env env, Napi::Object exports);

}  // namespace falcon::addon
