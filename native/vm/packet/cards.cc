#include "vm/packet/cards.h"

#include <algorithm>
#include <cstring>

#include "os/check.h"

namespace falcon {

size_t CardOf(Frame frame) {
  if (frame.size() < kMacsBytes + kCardTagBytes || Load16(frame, kMacsBytes) != kEtherCard)
    return 0;
  return Load16(frame, kMacsBytes + 2);
}

Frame TagFrame(Frame frame, size_t card, std::span<std::byte> into) {
  FALCON_CHECK(frame.size() >= kMacsBytes && frame.size() + kCardTagBytes <= into.size());
  std::memcpy(into.data(), frame.data(), kMacsBytes);
  Store16(into, kMacsBytes, kEtherCard);
  Store16(into, kMacsBytes + 2, static_cast<uint16_t>(card));
  std::memcpy(into.data() + kMacsBytes + kCardTagBytes, frame.data() + kMacsBytes,
              frame.size() - kMacsBytes);
  return into.first(frame.size() + kCardTagBytes);
}

CardMacs::CardMacs(const uint8_t* first, std::span<const Mac> more) {
  Mac mac;
  std::memcpy(mac.data(), first, mac.size());
  macs_.push_back(mac);
  macs_.insert(macs_.end(), more.begin(), more.end());
}

const Mac& CardMacs::Of(Frame frame) const {
  const size_t card = CardOf(frame);
  return macs_[card < macs_.size() ? card : 0];
}

bool CardMacs::Has(const Mac& mac) const { return std::ranges::find(macs_, mac) != macs_.end(); }

}  // namespace falcon
