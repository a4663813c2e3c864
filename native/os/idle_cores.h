// Whether this host has a core that nobody uses, as /proc/stat counts it.
#pragma once

#include <cstdint>

#include "os/clock.h"

namespace falcon {

class IdleCores {
 public:
  // On average since the last call. False at the first, and if the kernel does not say.
  [[nodiscard]] bool HadOne(Nanoseconds now);

 private:
  Nanoseconds looked_at_ = 0;
  Nanoseconds idle_ = 0;
};

}  // namespace falcon
