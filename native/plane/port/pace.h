// How fast input from the network is taken: as fast as the guests take it.
//
// What is proposed waits in the log until each guest has had it, and the log has room for minutes.
// A flood of datagrams, or an upload, would keep everybody else waiting for as long; and a backup
// that is seconds behind cannot take over in milliseconds. So this primary watches for how long its
// entries wait for the guests that count. Datagrams are dropped first, as any full queue does, and
// their senders know what that means; then the tap is held back, and with it the clients' TCP. A
// backup that holds everybody back for too long does not count any more, until it has caught up.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>

#include "fabric/fabric.h"
#include "log/entry.h"
#include "os/clock.h"

namespace falcon {

class Pace {
 public:
  // For how long entries may wait for this replica's own guest, or for another that counts, before
  // datagrams are dropped, and for any of them before all input waits.
  static constexpr Nanoseconds kDatagramWait = 100 * kMillisecond;
  static constexpr Nanoseconds kDatagramWaitOthers = 300 * kMillisecond;
  static constexpr Nanoseconds kInputWait = kSecond;
  // How long one backup may hold all input back, and how near it has to come to count again.
  static constexpr Nanoseconds kPatience = 2 * kSecond;
  static constexpr Nanoseconds kLevel = 100 * kMillisecond;
  // As many datagrams as a tap's queue holds may wait for the own guest. Without this limit, 100 ms
  // of a flood that is fifty times faster than the guest would keep it busy for five seconds.
  static constexpr size_t kQueuedDatagrams = 1000;
  // A queue that overflows for kOverload absorbs no burst, and only delays. For kShortFor it then
  // holds what the guest takes in kShortWait.
  static constexpr Nanoseconds kOverload = 100 * kMillisecond;
  static constexpr Nanoseconds kShortFor = 2 * kSecond;
  static constexpr Nanoseconds kShortWait = 8 * kMillisecond;
  static constexpr size_t kShortLeast = 64;

  // This replica leads, and its log ends there.
  void Begin(Op last, Nanoseconds now);
  // The log ends there now.
  void Proposed(Op last, Nanoseconds now);
  void ProposedDatagram(Op op);
  void DroppedDatagram(Op delivered, Nanoseconds now);
  // Where a member's guest stands; nothing: it is not heard of, and nobody waits for it. Of all
  // members in turn, then Judge. A `spare` member holds no input back.
  void Look(PeerId member, std::optional<Op> delivered, bool own, Nanoseconds now,
            bool spare = false);
  void Judge();

  // `delivered`: the last entry that the own guest was given. `untaken` frames of those wait for
  // its NIC.
  [[nodiscard]] bool DropsDatagram(Op delivered, size_t untaken = 0) const;
  [[nodiscard]] bool InputWaits() const { return input_waits_; }
  // This member's guest is so late that nobody waits for it.
  [[nodiscard]] bool excused(PeerId member) const {
    return members_[member].heard && members_[member].excused;
  }

 private:
  struct Sample {
    Op op = 0;  // the log ended there
    Nanoseconds at = 0;
  };
  struct Member {
    Nanoseconds holds_since = 0;  // it holds input back; 0: it does not
    bool heard = false;
    bool excused = true;  // nobody waits for it, until it has come near once
  };
  // How long the first entry behind `delivered` has been waiting.
  [[nodiscard]] Nanoseconds WaitBehind(Op delivered, Nanoseconds now) const;
  // At least `count` datagrams are behind `delivered`.
  [[nodiscard]] bool HasQueued(size_t count, Op delivered) const;

  static constexpr size_t kSamples = 4096;
  static constexpr Nanoseconds kApart = kMillisecond;
  std::array<Sample, kSamples> samples_{};
  size_t first_ = 0, count_ = 0;
  std::array<Op, kQueuedDatagrams> datagrams_{};  // the latest ones, as a ring
  size_t oldest_datagram_ = 0;
  Nanoseconds overflows_since_ = 0, overflowed_at_ = -kSecond;
  size_t short_queue_ = 0;  // its length; 0: the queue is not shortened
  std::array<Member, kMaxMembers> members_{};
  // What Look has found since the last Judge, and what held then.
  bool found_datagrams_wait_ = false, found_input_waits_ = false;
  bool datagrams_wait_ = false, input_waits_ = false;
};

}  // namespace falcon
