// The rings of all network cards of a guest as one ring for each direction, in which frames carry
// their card (vm/packet/cards.h).
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "os/clock.h"
#include "vm/packet/ack_run.h"
#include "vm/packet/cards.h"
#include "vm/rings/vm_rings.h"

namespace falcon {

// Takes what any card has, in turn.
class CardConsumer {
 public:
  // `ring`: FALCON_RING_INGRESS or FALCON_RING_EGRESS.
  void Attach(const VmRings& rings, int ring);
  // A copy of the next frame; empty if there is none. Valid until the next call.
  [[nodiscard]] Frame Front();
  void Pop();
  [[nodiscard]] bool HasData() const;
  // The rest as with RingConsumer, for all cards.
  void StopAt(std::span<const uint64_t> positions);  // none: nowhere
  void Release();
  [[nodiscard]] bool WaitForData();
  void StopWaiting();
  [[nodiscard]] bool corrupt() const;

 private:
  std::vector<RingConsumer> cards_;
  size_t at_ = 0;
  std::vector<std::byte> copy_;
};

// Gives each frame to its card.
//
// A card that the guest has switched off takes nothing, and must not keep the others from what is
// theirs. So one that has taken nothing for kDeaf, while it had frames and another one took some,
// is not waited for: what has no room before it is lost, as before any card. A guest that stands
// still takes nothing either, and is waited for: that others take something tells the two apart,
// or kDeafAlone does: a guest in a boot menu or a rescue shell takes nothing on any card.
class CardProducer {
 public:
  static constexpr Nanoseconds kDeaf = 500 * kMillisecond;
  static constexpr Nanoseconds kDeafAlone = 10 * kSecond;

  void Attach(const VmRings& rings, int ring);
  // False: no room (nothing was written).
  [[nodiscard]] bool Push(Frame frame);
  // Until the next Ring, which must come before Empty or CopyWaiting, runs of ACKs are merged.
  void BeginBurst() { in_burst_ = true; }
  // Which cards take what they are given: to be called before frames are given.
  void Look(Nanoseconds now);
  // Nobody could take anything until now.
  void GoOn(Nanoseconds now);
  // A card that is waited for has as many frames before it as it takes in some ms.
  [[nodiscard]] bool IsFull() const;
  // Frames that this card has yet to take.
  [[nodiscard]] size_t Waiting(size_t card) const {
    return card < cards_.size() ? cards_[card].ring.waiting() : 0;
  }
  // Asks to be woken when cards have taken something; true if there is room already.
  [[nodiscard]] bool WaitForRoom();
  // Each card has taken everything, or nothing for kDeaf.
  [[nodiscard]] bool Empty() const;
  // While Empty() or IsFull() may change by time alone: when to look again.
  [[nodiscard]] Nanoseconds NextLook(Nanoseconds now) const;
  // As with RingProducer, for all cards.
  void Ring();
  [[nodiscard]] bool CopyWaiting(std::vector<std::byte>* frames,
                                 std::span<const uint64_t> from = {}) const;
  [[nodiscard]] uint64_t doorbells() const;

 private:
  static constexpr size_t kRoomBytes = 2 * FALCON_FRAME_MAX_BYTES;
  static constexpr uint64_t kWaitingFrames = 256;

  struct Card {
    RingProducer ring;
    uint64_t taken = 0;     // when it was looked at last
    Nanoseconds since = 0;  // when it last took something, or was given a frame and had none
    Nanoseconds took_at = 0;
    bool deaf = false;

    [[nodiscard]] bool IsFull() const {
      return !ring.HasSpace(kRoomBytes) || ring.waiting() >= kWaitingFrames;
    }
  };

  [[nodiscard]] bool PushNow(Frame frame);
  void EndAckRun();

  std::vector<Card> cards_;
  bool in_burst_ = false;
  AckRun acks_;
  Nanoseconds now_ = 0, next_look_ = 0;
  std::vector<std::byte> untagged_;
};

}  // namespace falcon
