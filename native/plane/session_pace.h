// Whether a resync may work without rests: if the host has a core left over, and on the source also
// while its guest is idle.
#pragma once

#include <cstdint>
#include <utility>

#include "os/clock.h"
#include "os/idle_cores.h"
#include "plane/port/guest_port.h"

namespace falcon {

class SessionPace {
 public:
  [[nodiscard]] bool MayHurry(const GuestPort& port, bool is_source, Nanoseconds now) {
    if (std::exchange(frames_, port.frames_out()) != port.frames_out()) output_at_ = now;
    if (now - looked_at_ >= kLook) {
      const Nanoseconds busy = port.process_use().Busy();
      const Nanoseconds elapsed = now - std::exchange(looked_at_, now);
      guest_idles_ = busy - std::exchange(busy_, busy) < elapsed / kIdleParts;
      has_core_ = cores_.HadOne(now);
    }
    return has_core_ || (is_source && guest_idles_ && now - output_at_ >= kClientsStay);
  }

 private:
  static constexpr Nanoseconds kLook = 100 * kMillisecond;
  static constexpr int kIdleParts = 4;  // an idle QEMU runs for less than one part in so many
  static constexpr Nanoseconds kClientsStay = 300 * kMillisecond;

  IdleCores cores_;
  Nanoseconds looked_at_ = 0, busy_ = 0, output_at_ = 0;
  uint64_t frames_ = 0;
  bool guest_idles_ = false, has_core_ = false;
};

}  // namespace falcon
