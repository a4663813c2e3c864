#include "vm/flows/state/flow_delta.h"

#include <algorithm>
#include <utility>

namespace falcon {
namespace {

constexpr size_t kCompareBytes = 16;

void BeginEdit(StateWriter& out, uint64_t key, size_t dropped, size_t length) {
  out.Number(key);
  out.Number(static_cast<uint32_t>(dropped));
  out.Number(static_cast<uint32_t>(length));
}

void BeginPatch(StateWriter& out, size_t from, size_t to) {
  out.Number(static_cast<uint32_t>(to - from));
  out.Number(static_cast<uint32_t>(from));
}

void EndEdit(StateWriter& out) { out.Number(uint32_t{0}); }

void WritePatch(StateWriter& out, std::span<const std::byte> cell, size_t from, size_t to) {
  if (from == to) return;
  BeginPatch(out, from, to);
  out.Bytes(cell.subspan(from, to - from));
}

void WriteDifference(StateWriter& out, uint64_t key, std::span<const std::byte> before,
                     std::span<const std::byte> after) {
  const size_t common = std::min(before.size(), after.size());
  if (before.size() == after.size() && std::memcmp(before.data(), after.data(), common) == 0)
    return;
  BeginEdit(out, key, 0, after.size());
  size_t from = 0;
  for (size_t at = 0; at + kCompareBytes <= common; at += kCompareBytes) {
    if (std::memcmp(&before[at], &after[at], kCompareBytes) != 0) continue;
    WritePatch(out, after, from, at);
    from = at + kCompareBytes;
  }
  WritePatch(out, after, from, after.size());
  EndEdit(out);
}

}  // namespace

void FlowDeltaWriter::Save(std::vector<std::byte>* out, bool all, Nanoseconds now) {
  header_.all = all || header_.sequence == 0;
  ++header_.sequence;
  header_.now = now;
  header_.slots = static_cast<uint32_t>(state_.index.slots());
  header_.max_bytes = MaxBytes();
  header_.neighbour_clock = state_.neighbours.clock();
  if (header_.all) {
    sent_fields_.clear();
    sent_lengths_.clear();
  }
  header_.previous_crc = kFlowDeltaEnvelope.Append(out, 0, [this](StateWriter& body) {
    header_.VisitState(body);
    WriteCells(body);
  });
}

uint64_t FlowDeltaWriter::MaxBytes() const {
  constexpr uint64_t kOverhead = FlowDeltaHeader::kCellOverheadBytes;
  constexpr uint64_t kSlotBytes = 2 * (sizeof(Flow) + sizeof(OutputChain)) + 6 * kOverhead;
  constexpr uint64_t kEntryBytes = sizeof(PendingSyns::Entry) + kOverhead;
  constexpr uint64_t kOtherBytes = 64 << 10;
  const OutputChain::Shape shape{state_.options.output.queue_bytes, 1};
  return (state_.held.blocks() + state_.retained.blocks()) * BlockPool::kBlockBytes +
         state_.index.slots() * (kSlotBytes + shape.RingBytes()) +
         (state_.neighbours.entries().size() + PendingSyns::kPlaces) * kEntryBytes + kOtherBytes;
}

template <typename Write>
void FlowDeltaWriter::WriteFields(StateWriter& out, uint64_t key, bool exists, Write write) {
  if (!exists) {
    if (sent_fields_.erase(key) == 0) return;
    BeginEdit(out, key, 0, 0);
    return EndEdit(out);
  }
  fields_.clear();
  {
    StateWriter cell(&fields_, 0);
    write(cell);
  }
  std::vector<std::byte>& sent = sent_fields_[key];
  WriteDifference(out, key, sent, fields_);
  sent = fields_;
}

size_t FlowDeltaWriter::ExchangeLength(uint64_t key, size_t length) {
  if (length == 0 && !sent_lengths_.contains(key)) return 0;
  return std::exchange(sent_lengths_[key], length);
}

template <typename Runs>
void FlowDeltaWriter::WriteQueue(StateWriter& out, uint64_t key, ByteQueue* queue, BlockPool& pool,
                                 Runs runs) {
  ByteQueue::Changes changes = queue->TakeChanges();
  if (header_.all) changes = {.to = queue->length()};
  const size_t before = ExchangeLength(key, queue->length());
  if (before == queue->length() && changes.dropped == 0 && changes.to == 0) return;
  BeginEdit(out, key, std::min(changes.dropped, before), queue->length());
  runs([&](size_t at, size_t count) {
    const size_t from = std::max(at, changes.from);
    const size_t to = std::min(at + count, changes.to);
    if (from >= to) return;
    BeginPatch(out, from, to);
    queue->Read(pool, from, out.Extend(to - from));
  });
  EndEdit(out);
}

void FlowDeltaWriter::WriteRing(StateWriter& out, const Flow& flow) {
  const uint64_t key = CellKey(SlotCell::kRing, flow.index);
  const auto ring = state_.book.FilledRing(flow.index);
  const uint64_t growth = state_.book.TakeGrowth(flow.index);
  const size_t fresh = header_.all ? ring.size() : std::min<size_t>(growth, ring.size());
  if (ExchangeLength(key, ring.size()) == ring.size() && fresh == 0) return;
  BeginEdit(out, key, 0, ring.size());
  if (fresh > 0) {
    const size_t from = (state_.book.position(flow) - fresh) % ring.size();
    const size_t to = std::min(from + fresh, ring.size());
    WritePatch(out, ring, from, to);
    WritePatch(out, ring, 0, from + fresh - to);
  }
  EndEdit(out);
}

void FlowDeltaWriter::WriteSlot(StateWriter& out, Flow* flow) {
  const uint32_t slot = flow->index;
  WriteFields(out, CellKey(SlotCell::kRank, slot), flow->rank != 0,
              [&](StateWriter& cell) { cell.Number(flow->rank); });
  WriteFields(out, CellKey(SlotCell::kFields, slot), flow->used, [&](StateWriter& cell) {
    FlowSaver(state_).WriteFields(cell, slot);
    cell.Number(flow->input.kept().skip());
    cell.Number(flow->output.kept().skip());
  });
  WriteQueue(out, CellKey(SlotCell::kHeld, slot), &flow->input.kept(), state_.held,
             [&](auto take) { flow->input.ForEachRun(take); });
  WriteQueue(out, CellKey(SlotCell::kRetained, slot), &flow->output.kept(), state_.retained,
             [&](auto take) { take(0, RetainedBytes(*flow)); });
  WriteFields(out, CellKey(SlotCell::kChain, slot), flow->used,
              [&](StateWriter& cell) { state_.book.SaveChain(cell, slot); });
  WriteRing(out, *flow);
}

void FlowDeltaWriter::WriteCells(StateWriter& out) {
  state_.index.TakeChanged(header_.all, [&](uint32_t, Flow& flow) { WriteSlot(out, &flow); });
  state_.neighbours.TakeChanged(header_.all, [&](uint32_t place, Neighbours::Entry& entry) {
    WriteFields(out, CellKey(CellGroup::kNeighbour, place), entry.used,
                [&](StateWriter& cell) { VisitNeighbour(cell, entry); });
  });
  state_.pending.TakeChanged(header_.all, [&](uint32_t place, PendingSyns::Entry& entry) {
    WriteFields(out, CellKey(CellGroup::kPending, place), entry.used,
                [&](StateWriter& cell) { VisitPending(cell, entry); });
  });
  WriteFields(out, CellKey(CellGroup::kBlocked), true,
              [&](StateWriter& cell) { FlowSaver(state_).WriteBlocked(cell); });
  WriteFields(out, CellKey(CellGroup::kAdmission), true,
              [&](StateWriter& cell) { state_.admission.VisitState(cell); });
  WriteFields(out, CellKey(CellGroup::kApplications), true,
              [&](StateWriter& cell) { state_.book.SaveApplications(cell); });
}

}  // namespace falcon
