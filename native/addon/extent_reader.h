// native/pages/extent_digests.h, in the thread pool.
#pragma once

#include <napi.h>

namespace falcon::addon {

// digestExtent(fd, extent): a promise of {pages, holes}. The file must stay open until then.
Napi::Value ReadExtent(const Napi::CallbackInfo& info);

}  // namespace falcon::addon
