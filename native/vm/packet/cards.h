// The VM's network cards.
//
// A frame of the first card is what the wire has. One of another carries the card's number in a tag
// behind its MAC addresses, as VLANs have it, from the ring of that card through the log and back.
// So whatever is made of its header goes the same way. The tag's type is one that no frame of a
// network has: it is neither a length nor a type (IEEE 802.3, 3.2.6).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "vm/packet/packet.h"

namespace falcon {

// Which card a frame came by, or is to go to; 0 is the first.
[[nodiscard]] size_t CardOf(Frame frame);
// Makes the frame, which has whole MAC addresses, one of `card`, which is not the first. Returns
// what was written: kCardTagBytes more than the frame.
[[nodiscard]] Frame TagFrame(Frame frame, size_t card, std::span<std::byte> into);
// What of a tagged frame stands before the tag, and behind it.
[[nodiscard]] inline std::array<Frame, 2> AroundTag(Frame frame) {
  return {frame.first(kMacsBytes), frame.subspan(kMacsBytes + kCardTagBytes)};
}

// The MAC addresses of all cards.
class CardMacs {
 public:
  CardMacs(const uint8_t* first, std::span<const Mac> more);

  // Of the card that the frame belongs to.
  [[nodiscard]] const Mac& Of(Frame frame) const;
  [[nodiscard]] const Mac& OfCard(size_t card) const { return macs_[card]; }
  [[nodiscard]] size_t count() const { return macs_.size(); }
  [[nodiscard]] bool Has(const Mac& mac) const;

 private:
  std::vector<Mac> macs_;
};

}  // namespace falcon
