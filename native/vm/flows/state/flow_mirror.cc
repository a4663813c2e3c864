#include "vm/flows/state/flow_mirror.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <iterator>
#include <utility>

#include "vm/flows/state/flow_state.h"

namespace falcon {
namespace {

struct Edit {
  uint64_t key = 0;
  uint32_t dropped = 0, length = 0;
};

Edit ReadEdit(StateReader& in) {
  Edit edit;
  in.Number(edit.key);
  in.Number(edit.dropped);
  in.Number(edit.length);
  return edit;
}

// Calls take(offset, bytes) for each patch of a cell of this length.
template <typename Take>
void ReadPatches(StateReader& in, uint32_t length, Take take) {
  while (true) {
    uint32_t count = 0, at = 0;
    in.Limited(count, length);
    if (count == 0) return;
    in.Limited(at, length - count);
    take(at, in.Skip(count));
  }
}

uint64_t CostOf(size_t length) {
  return length == 0 ? 0 : length + FlowDeltaHeader::kCellOverheadBytes;
}

}  // namespace

// Reallocates only after a number of bytes in proportion to the length has come or gone, and never
// holds more than three times the length.
std::span<std::byte> FlowMirror::Cell::Reshape(size_t dropped, size_t length) {
  front_ += dropped;
  if (front_ + length > bytes_.capacity() || bytes_.capacity() > 3 * length) {
    const auto kept = view().first(std::min(length, view().size()));
    std::vector<std::byte> moved;
    moved.reserve(length + kept.size() / 2);
    moved.assign(kept.begin(), kept.end());
    bytes_ = std::move(moved);
    front_ = 0;
  }
  bytes_.resize(front_ + length);
  return std::span(bytes_).subspan(front_);
}

std::span<const std::byte> FlowMirror::Find(uint64_t key) const {
  const auto found = cells_.find(key);
  return found == cells_.end() ? std::span<const std::byte>() : found->second.view();
}

Status FlowMirror::Apply(std::span<const std::byte> changes) {
  const auto refuse = [](const char* why) { return Status("FLOW_STATE", why); };
  uint32_t crc = 0;
  if (Status status = kFlowDeltaEnvelope.Check(changes, &crc); !status.ok()) return status;
  StateReader in(changes.subspan(FlowEnvelope::kBytes), 0);
  FlowDeltaHeader header;
  header.VisitState(in);
  if (!in.ok()) return refuse("malformed delta header");
  const bool follows = !cells_.empty() && header.sequence == header_.sequence + 1 &&
                       header.previous_crc == crc_ && header.slots == header_.slots &&
                       header.max_bytes == header_.max_bytes;
  if (!header.all && !follows) return refuse("delta out of sequence");
  uint64_t bytes = 0;
  if (!CheckEdits(in, header.all, &bytes)) return refuse("malformed delta");
  if (bytes > header.max_bytes) return refuse("delta exceeds the size of its table");
  if (header.all) cells_.clear();
  ApplyEdits(in);
  bytes_ = bytes;
  header_ = header;
  crc_ = crc;
  return Ok();
}

bool FlowMirror::CheckEdits(StateReader in, bool all, uint64_t* bytes) const {
  *bytes = all ? 0 : bytes_;
  uint64_t least_key = 0;
  while (in.ok() && !in.at_end()) {
    const Edit edit = ReadEdit(in);
    if (edit.key < least_key || edit.key > CellKey(CellGroup::kApplications)) return false;
    least_key = edit.key + 1;
    const size_t before = all ? 0 : Find(edit.key).size();
    if (edit.dropped > before) return false;
    *bytes = *bytes - CostOf(before) + CostOf(edit.length);
    ReadPatches(in, edit.length, [](size_t, std::span<const std::byte>) {});
  }
  return in.ok();
}

void FlowMirror::ApplyEdits(StateReader in) {
  while (!in.at_end()) {
    const Edit edit = ReadEdit(in);
    const auto cell = cells_[edit.key].Reshape(edit.dropped, edit.length);
    ReadPatches(in, edit.length, [cell](size_t at, std::span<const std::byte> bytes) {
      if (!bytes.empty()) std::memcpy(cell.subspan(at).data(), bytes.data(), bytes.size());
    });
    if (edit.length == 0) cells_.erase(edit.key);
  }
}

// Writes the body of a state (flow_format.h). Cells that contain times are decoded and encoded
// again, relative to the time of the last delta; the others are copied.
class FlowMirror::Assembler {
 public:
  Assembler(const FlowMirror& mirror, StateWriter& out) : mirror_(mirror), out_(out) {}

  // False if a cell is malformed.
  [[nodiscard]] bool Run() {
    WriteFlows();
    out_.Bytes(mirror_.Find(CellKey(CellGroup::kBlocked)));
    out_.Number(mirror_.header_.neighbour_clock);
    WriteGroup(CellGroup::kNeighbour, [this](auto cell) { out_.Bytes(cell); });
    WriteGroup(CellGroup::kPending, [this](auto cell) {
      PendingSyns::Entry entry;
      Recode(cell, [&entry](auto& archive) { VisitPending(archive, entry); });
    });
    AdmissionState admission(0);
    Recode(mirror_.Find(CellKey(CellGroup::kAdmission)),
           [&admission](auto& archive) { admission.VisitState(archive); });
    out_.Bytes(mirror_.Find(CellKey(CellGroup::kApplications)));
    return ok_;
  }

 private:
  [[nodiscard]] std::span<const std::byte> Find(SlotCell cell, uint32_t slot) const {
    return mirror_.Find(CellKey(cell, slot));
  }

  // Returns a reader of the rest of the cell.
  template <typename Visit>
  StateReader Recode(std::span<const std::byte> cell, Visit visit) {
    StateReader in(cell, 0);
    visit(in);
    visit(out_);
    ok_ = ok_ && in.ok();
    return in;
  }

  void Copy(StateReader& in, size_t count) {
    out_.Bytes(in.Skip(count));
    ok_ = ok_ && in.ok();
  }

  template <typename Write>
  void WriteGroup(CellGroup group, Write write) {
    const auto first = mirror_.cells_.lower_bound(CellKey(group));
    const auto end = mirror_.cells_.upper_bound(CellKey(group, UINT32_MAX));
    out_.Number(static_cast<uint32_t>(std::distance(first, end)));
    for (auto cell = first; cell != end; ++cell) write(cell->second.view());
  }

  void WriteFlows() {
    const uint32_t slots = mirror_.header_.slots;
    std::vector<uint32_t> used, unused;
    std::vector<uint64_t> ranks(slots);
    for (uint32_t slot = 0; slot < slots; ++slot) {
      (Find(SlotCell::kFields, slot).empty() ? unused : used).push_back(slot);
      StateReader(Find(SlotCell::kRank, slot), 0).Number(ranks[slot]);  // 0 if there is none
    }
    out_.Number(slots);
    out_.Number(static_cast<uint32_t>(used.size()));
    std::array<std::vector<uint32_t>, FlowIndex::kLists> lists;
    for (const uint32_t slot : used) lists[WriteFlow(slot)].push_back(slot);
    for (auto* list : {&lists[FlowIndex::kHalfOpen], &lists[FlowIndex::kClosed], &unused}) {
      std::ranges::sort(*list, [&ranks](uint32_t a, uint32_t b) {
        return ranks[a] != ranks[b] ? ranks[a] < ranks[b] : a > b;
      });
      WriteSlots(out_, *list);
    }
  }

  // Returns the list that the flow is in.
  uint8_t WriteFlow(uint32_t slot) {
    Flow flow;
    Nanoseconds deadline = 0;
    out_.Number(slot);
    StateReader skips = Recode(Find(SlotCell::kFields, slot),
                               [&](auto& archive) { VisitFlow(archive, flow, deadline); });
    Copy(skips, sizeof(uint32_t));
    flow.input.ForEachRun([&](size_t at, size_t count) {
      StateReader held(Find(SlotCell::kHeld, slot), 0);
      held.Skip(at);
      Copy(held, count);
    });
    Copy(skips, sizeof(uint32_t));
    StateReader retained(Find(SlotCell::kRetained, slot), 0);
    Copy(retained, RetainedBytes(flow));
    out_.Bytes(Find(SlotCell::kChain, slot));
    out_.Bytes(Find(SlotCell::kRing, slot));
    return flow.list;
  }

  const FlowMirror& mirror_;
  StateWriter& out_;
  bool ok_ = true;
};

void FlowMirror::Assemble(std::vector<std::byte>* state) const {
  const size_t start = state->size();
  bool ok = false;
  kFlowStateEnvelope.Append(state, header_.now,
                            [&](StateWriter& body) { ok = Assembler(*this, body).Run(); });
  if (!ok) state->resize(start);
}

}  // namespace falcon
