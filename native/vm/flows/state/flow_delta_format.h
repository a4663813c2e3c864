// A flow table's state as a delta against the previous one.
//
// The state is cut into cells, byte strings with a key, so that a change touches few of them and
// the receiver can patch them without parsing them. A cell of length 0 does not exist. Times are
// those of the sender's clock: the cells of an idle flow never change.
//
//   delta = envelope (flow_format.h), FlowDeltaHeader, edits in ascending order of key
//   edit  = key (8 bytes), bytes to drop at the cell's front (4), new length (4), patches, 0 (4)
//   patch = count (4), offset (4), bytes
#pragma once

#include <cstdint>

#include "vm/flows/state/flow_format.h"

namespace falcon {

inline constexpr FlowEnvelope kFlowDeltaEnvelope{0x44574C46, 1};  // "FLWD"

struct FlowDeltaHeader {
  static constexpr uint32_t kMaxSlots = 1 << 24;
  static constexpr uint64_t kCellOverheadBytes = 128;

  bool all = false;  // replaces every cell
  uint64_t sequence = 0;
  uint32_t previous_crc = 0;  // tells the deltas of different tables apart
  Nanoseconds now = 0;
  uint32_t slots = 0;
  uint64_t max_bytes = 0;  // of all cells with their overhead; follows from the table's options
  uint64_t neighbour_clock = 0;

  template <typename Archive>
  void VisitState(Archive& archive) {
    archive.Number(all);
    archive.Number(sequence);
    archive.Number(previous_crc);
    archive.Time(now);
    archive.Limited(slots, kMaxSlots);
    archive.Number(max_bytes);
    archive.Number(neighbour_clock);
  }
};

enum class CellGroup : uint8_t { kSlot, kNeighbour, kPending, kBlocked, kAdmission, kApplications };

// The cells of a slot. A free slot has at most a rank.
enum class SlotCell : uint8_t {
  kRank,
  kFields,  // VisitFlow, then the skips of the held and of the retained bytes
  kHeld,
  kRetained,
  kChain,
  kRing,
};

[[nodiscard]] constexpr uint64_t CellKey(CellGroup group, uint32_t index = 0) {
  return static_cast<uint64_t>(group) << 40 | uint64_t{index} << 8;
}
[[nodiscard]] constexpr uint64_t CellKey(SlotCell cell, uint32_t slot) {
  return CellKey(CellGroup::kSlot, slot) | static_cast<uint64_t>(cell);
}

}  // namespace falcon
