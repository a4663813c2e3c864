// Predicts which output will differ between guests. Such output is not compared for a while, but
// waits for a checkpoint at once. There are three kinds:
//
// - a connection whose responses contain the time or random numbers;
// - the beginnings of the connections to a port, such as TLS handshakes;
// - all connections to a port, when their clients race for the same data.
//
// A prediction begins with the second difference in a short while. It lasts a second, and twice as
// long each time that a difference shows again. Differences with much equal output between them
// (the Date header of a busy web server, once a second) are cheaper to find by comparing.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>

#include "os/clock.h"
#include "os/hash.h"

namespace falcon {

class Habits {
 public:
  static constexpr uint64_t kBeginning = 2 * 4096;  // as OutputMark::place counts
  // Never 0.
  [[nodiscard]] static uint64_t KindOf(uint64_t flow, uint64_t place, uint16_t port) {
    return (place <= kBeginning ? 0 : flow << (kPortBits + 1)) | kIsKind | port;
  }

  // Returns whether the next output of this kind is expected to differ too.
  bool Differed(uint64_t kind, Nanoseconds now) {
    const bool of_port = ports_.Differed(PortOf(kind), now);
    return connections_.Differed(kind, now) || of_port;
  }
  // The next output of each kind is compared. One more difference renews its prediction.
  void Expire(Nanoseconds now) {
    connections_.Expire(now);
    ports_.Expire(now);
  }
  // To be called once for each frame.
  [[nodiscard]] bool WillDiffer(uint64_t kind, Nanoseconds now) {
    const bool of_port = ports_.WillDiffer(PortOf(kind), now);
    return connections_.WillDiffer(kind, now) || of_port;
  }

 private:
  static constexpr int kPortBits = 16;
  static constexpr uint64_t kIsKind = uint64_t{1} << kPortBits;
  [[nodiscard]] static uint64_t PortOf(uint64_t kind) { return kind % (2 * kIsKind); }

  class Table {
   public:
    // Two differences belong together if no more than so much time and so many frames lie between.
    Table(Nanoseconds time_apart, uint64_t frames_apart)
        : time_apart_(time_apart), frames_apart_(frames_apart) {}

    bool Differed(uint64_t kind, Nanoseconds now) {
      Kind& one = At(kind);
      const bool again =
          one.kind == kind && now - one.until < time_apart_ && one.compared <= frames_apart_;
      if (again && now < one.until) return true;
      const Nanoseconds lasts = again ? std::clamp(2 * one.lasts, kSecond, kLongest) : 0;
      one = {.kind = kind, .until = now + lasts, .lasts = lasts};
      return again;
    }
    void Expire(Nanoseconds now) {
      for (Kind& one : kinds_) one.until = std::min(one.until, now);
    }
    [[nodiscard]] bool WillDiffer(uint64_t kind, Nanoseconds now) {
      Kind& one = At(kind);
      if (one.kind != kind) return false;
      if (now < one.until) return true;
      ++one.compared;
      return false;
    }

   private:
    static constexpr Nanoseconds kLongest = 16 * kSecond;
    static constexpr size_t kKinds = 1024;
    struct Kind {
      uint64_t kind = 0;
      Nanoseconds until = 0;  // the end of the prediction, or else the last difference
      Nanoseconds lasts = 0;
      uint64_t compared = 0;  // frames since the last difference
    };

    Kind& At(uint64_t kind) { return kinds_[MarkKey(kind, 1) % kKinds]; }

    Nanoseconds time_apart_;
    uint64_t frames_apart_;
    std::array<Kind, kKinds> kinds_{};
  };

  Table connections_{30 * kSecond, 16};
  Table ports_{500 * kMillisecond, 256};
};

}  // namespace falcon
