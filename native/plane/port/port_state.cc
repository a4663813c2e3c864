#include "plane/port/port_state.h"

#include <cstring>

#include "vm/rings/ring_layout.h"

namespace falcon {
namespace {

constexpr uint32_t kStateMagic = 0x31535046;  // "FPS1"

struct StateHeader {
  uint32_t magic;
  uint32_t owes_ms;
  uint64_t flow_bytes;
  uint64_t frame_bytes;
  uint64_t builtin_bytes;
};

}  // namespace

void PortState::AppendTo(std::vector<std::byte>* out) const {
  const StateHeader header{kStateMagic, owes_ms, flows.size(), frames.size(), builtin.size()};
  for (const auto part : {std::as_bytes(std::span(&header, 1)), flows, frames, builtin})
    out->insert(out->end(), part.begin(), part.end());
}

Status PortState::Parse(std::span<const std::byte> bytes) {
  StateHeader header{};
  if (bytes.size() < sizeof header) return {"SYNC_PEER", "the state is cut"};
  std::memcpy(&header, bytes.data(), sizeof header);
  const auto rest = bytes.subspan(sizeof header);
  const bool fits = header.magic == kStateMagic && header.flow_bytes <= rest.size() &&
                    header.frame_bytes <= rest.size() - header.flow_bytes &&
                    header.builtin_bytes == rest.size() - header.flow_bytes - header.frame_bytes;
  if (!fits) return {"SYNC_PEER", "the state is malformed"};
  owes_ms = header.owes_ms;
  flows = rest.first(header.flow_bytes);
  frames = rest.subspan(header.flow_bytes, header.frame_bytes);
  builtin = rest.last(header.builtin_bytes);
  for (auto unchecked = frames; !unchecked.empty();) {
    if (TakeFrame(&unchecked).empty()) return {"SYNC_PEER", "a frame does not fit"};
  }
  return Ok();
}

std::span<const std::byte> TakeFrame(std::span<const std::byte>* frames) {
  uint32_t length = 0;
  if (frames->size() < sizeof length) return {};
  std::memcpy(&length, frames->data(), sizeof length);
  const auto rest = frames->subspan(sizeof length);
  if (length > rest.size() || length > FALCON_FRAME_MAX_BYTES) return {};
  *frames = rest.subspan(length);
  return rest.first(length);
}

}  // namespace falcon
