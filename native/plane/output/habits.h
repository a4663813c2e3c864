// What guests have said differently lately they will say differently again: a connection that tells
// the time, and the beginning of connections to a port where each begins with random numbers.
// Output of such a kind is not compared for a while, but waits for a copy at once.
//
// After the second difference within a while it is so for a second, and twice as long each time
// that a difference shows again. Differences with much agreeing output between them (the Date
// header of a busy web server, once a second) are cheaper to find by comparing.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>

#include "os/clock.h"
#include "os/hash.h"

namespace falcon {

class Habits {
 public:
  // A kind of output is a connection that goes on, or the beginnings of those to one port.
  static constexpr uint64_t kBeginning = 2 * 4096;  // as OutputMark::place counts
  [[nodiscard]] static uint64_t KindOf(uint64_t flow, uint64_t place, uint16_t port) {
    return place <= kBeginning ? port : flow;
  }

  void Differed(uint64_t kind, Nanoseconds now) {
    Kind& one = At(kind);
    const bool again = one.kind == kind && now - one.seen < kCalm && one.compared <= kFramesApart;
    const Nanoseconds before = again ? one.lasts : -1;
    if (again && now < one.until) return;  // known
    one = {.kind = kind, .seen = now};
    if (before >= 0) one.lasts = std::clamp(2 * before, kSecond, kLongest);
    one.until = now + one.lasts;
  }
  // To be called once for each frame.
  [[nodiscard]] bool WillDiffer(uint64_t kind, Nanoseconds now) {
    Kind& one = At(kind);
    if (one.kind != kind) return false;
    if (now < one.until) return true;
    ++one.compared;
    return false;
  }

 private:
  static constexpr Nanoseconds kCalm = 30 * kSecond;
  static constexpr Nanoseconds kLongest = 16 * kSecond;
  static constexpr uint64_t kFramesApart = 16;
  static constexpr size_t kKinds = 1024;
  struct Kind {
    uint64_t kind = 0;
    Nanoseconds seen = 0, until = 0;
    Nanoseconds lasts = 0;
    uint64_t compared = 0;  // frames since the last difference
  };

  [[nodiscard]] static size_t Place(uint64_t kind) { return MarkKey(kind, 1) % kKinds; }
  Kind& At(uint64_t kind) { return kinds_[Place(kind)]; }

  std::array<Kind, kKinds> kinds_{};
};

}  // namespace falcon
