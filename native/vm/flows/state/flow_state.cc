#include "vm/flows/state/flow_state.h"

#include <algorithm>

#include "os/check.h"

namespace falcon {

void FlowSaver::Save(std::vector<std::byte>* out, Nanoseconds now) const {
  const FlowIndex& index = state_.index;
  // Every flow has a deadline: whatever opens or serves one ends by setting it.
  FALCON_CHECK(index.deadlines.order().size() == index.size());
  kFlowStateEnvelope.Append(out, now, [&](StateWriter& body) {
    body.Number(static_cast<uint32_t>(index.slots()));
    body.Number(static_cast<uint32_t>(index.size()));
    for (uint32_t slot = 0; slot < index.slots(); ++slot) {
      if (index.deadlines.Holds(slot)) WriteFlow(body, slot);
    }
    WriteLists(body);
    WriteBlocked(body);
    WriteNeighbours(body);
    WritePending(body);
    state_.admission.VisitState(body);
    state_.book.SaveApplications(body);
  });
}

void FlowSaver::WriteFields(StateWriter& out, uint32_t slot) const {
  FALCON_CHECK(state_.index.deadlines.Holds(slot));
  Flow flow = state_.index.at(slot);
  Nanoseconds deadline = state_.index.deadlines.time(slot);
  VisitFlow(out, flow, deadline);
}

void FlowSaver::WriteFlow(StateWriter& out, uint32_t slot) const {
  const Flow& flow = state_.index.at(slot);
  out.Number(slot);
  WriteFields(out, slot);
  out.Number(flow.input.kept().skip());
  flow.input.ForEachRun(
      [&](size_t at, size_t count) { flow.input.kept().Read(state_.held, at, out.Extend(count)); });
  out.Number(flow.output.kept().skip());
  flow.output.kept().Read(state_.retained, 0, out.Extend(RetainedBytes(flow)));
  state_.book.SaveChain(out, slot);
  out.Bytes(state_.book.FilledRing(slot));
}

void FlowSaver::WriteLists(StateWriter& out) const {
  for (const auto list : {FlowIndex::kHalfOpen, FlowIndex::kClosed}) {
    out.Number(static_cast<uint32_t>(state_.index.count(list)));
    state_.index.ForEachOf(list, [&out](uint32_t slot) { out.Number(slot); });
  }
  WriteSlots(out, state_.index.free_slots());
}

void FlowSaver::WriteBlocked(StateWriter& out) const {
  out.Number(static_cast<uint32_t>(state_.blocked.count()));
  for (size_t i = 0; i < state_.blocked.count(); ++i) out.Number(state_.blocked.At(i));
}

void FlowSaver::WriteNeighbours(StateWriter& out) const {
  const auto entries = state_.neighbours.entries();
  out.Number(state_.neighbours.clock());
  out.Number(static_cast<uint32_t>(std::ranges::count_if(entries, &Neighbours::Entry::used)));
  for (Neighbours::Entry entry : entries) {
    if (entry.used) VisitNeighbour(out, entry);
  }
}

void FlowSaver::WritePending(StateWriter& out) const {
  const auto entries = state_.pending.entries();
  out.Number(static_cast<uint32_t>(std::ranges::count_if(entries, &PendingSyns::Entry::used)));
  for (PendingSyns::Entry entry : entries) {
    if (entry.used) VisitPending(out, entry);
  }
}

}  // namespace falcon
