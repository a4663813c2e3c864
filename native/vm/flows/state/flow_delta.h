// Writes the deltas of a flow table (flow_delta_format.h).
//
// The code that handles frames reports no changes. The containers do: a TrackedArray knows which
// flows, neighbours and SYNs were handed out as mutable, and a ByteQueue which bytes were written.
// Fields are compared with what was sent last; payload is sent without keeping a copy.
#pragma once

#include <span>
#include <unordered_map>
#include <vector>

#include "vm/flows/state/flow_delta_format.h"
#include "vm/flows/state/flow_state.h"

namespace falcon {

class FlowDeltaWriter {
 public:
  explicit FlowDeltaWriter(const FlowState& state) : state_(state) {}

  void Save(std::vector<std::byte>* out, bool all, Nanoseconds now);

 private:
  [[nodiscard]] uint64_t MaxBytes() const;
  void WriteCells(StateWriter& out);
  void WriteSlot(StateWriter& out, Flow* flow);
  // The cell is what write(StateWriter&) makes, if it `exists`.
  template <typename Write>
  void WriteFields(StateWriter& out, uint64_t key, bool exists, Write write);
  // runs(take) calls take(offset, count) for the parts of the queue that are no holes.
  template <typename Runs>
  void WriteQueue(StateWriter& out, uint64_t key, ByteQueue* queue, BlockPool& pool, Runs runs);
  void WriteRing(StateWriter& out, const Flow& flow);
  // Records the length of a payload cell, and returns the previous one.
  [[nodiscard]] size_t ExchangeLength(uint64_t key, size_t length);

  FlowState state_;
  FlowDeltaHeader header_;
  // What the receiver has, by key.
  std::unordered_map<uint64_t, std::vector<std::byte>> sent_fields_;
  std::unordered_map<uint64_t, size_t> sent_lengths_;
  std::vector<std::byte> fields_;  // of the cell that is being compared
};

}  // namespace falcon
