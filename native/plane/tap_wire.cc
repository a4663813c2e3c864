#include "plane/tap_wire.h"

#include <sys/uio.h>
#include <unistd.h>

#include <array>
#include <cerrno>

#include "vm/packet/cards.h"
#include "vm/rings/ring_layout.h"

namespace falcon {

TapWire::TapWire(const std::vector<UniqueFd>* taps)
    : taps_(taps), read_(FALCON_FRAME_MAX_BYTES - kCardTagBytes), tagged_(FALCON_FRAME_MAX_BYTES) {}

bool TapWire::Write(Frame frame) {
  const size_t card = CardOf(frame);
  if (card >= taps_->size()) return false;
  const auto [macs, rest] = card == 0 ? std::array{frame, Frame{}} : AroundTag(frame);
  const iovec pieces[2] = {{const_cast<std::byte*>(macs.data()), macs.size()},
                           {const_cast<std::byte*>(rest.data()), rest.size()}};
  ssize_t wrote = 0;
  do {
    wrote = writev((*taps_)[card].get(), pieces, card == 0 ? 1 : 2);
  } while (wrote < 0 && errno == EINTR);
  return wrote == static_cast<ssize_t>(macs.size() + rest.size());
}

Frame TapWire::Read() {
  for (size_t tried = 0; tried < taps_->size(); ++tried) {
    const size_t card = next_++ % taps_->size();
    const ssize_t got = read((*taps_)[card].get(), read_.data(), read_.size());
    if (got < static_cast<ssize_t>(kEthernetHeaderBytes)) continue;
    const Frame frame = Frame(read_).first(static_cast<size_t>(got));
    // Only this side says which NIC a frame is of.
    if (Load16(frame, kMacsBytes) == kEtherCard) continue;
    return card == 0 ? frame : TagFrame(frame, card, tagged_);
  }
  return {};
}

}  // namespace falcon
