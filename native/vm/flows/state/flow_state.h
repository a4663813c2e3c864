// The parts of a flow table that go to another replica, and saving them in full.
#pragma once

#include <array>
#include <vector>

#include "vm/flows/byte_store.h"
#include "vm/flows/checks/output_book.h"
#include "vm/flows/slot_line.h"
#include "vm/flows/state/flow_format.h"
#include "vm/flows/syn_cookies.h"

namespace falcon {

// What a primary needs to admit connections under pressure, and to end them (flow_room.cc).
struct AdmissionState {
  static constexpr size_t kMaxProposals = 64;

  explicit AdmissionState(uint64_t secret) : cookies(secret) {}

  [[nodiscard]] KeptFrame& Proposal(size_t place) {
    return proposals[(first_proposal + place) % kMaxProposals];
  }
  [[nodiscard]] bool MayPropose() const { return proposal_count < kMaxProposals; }

  template <typename Archive>
  void VisitState(Archive& archive) {
    cookies.VisitState(archive);
    archive.Time(cookies_until);
    archive.Time(full_until);
    archive.Time(guest_spoke_at);
    archive.Limited(proposal_count, kMaxProposals);
    for (size_t i = 0; i < proposal_count; ++i) VisitKept(archive, Proposal(i));
  }

  SynCookies cookies;
  Nanoseconds cookies_until = 0;  // a client may still answer to one
  Nanoseconds full_until = 0;     // before this no flow can have been idle for long enough
  Nanoseconds guest_spoke_at = 0;
  std::array<KeptFrame, kMaxProposals> proposals;  // what TakeProposal hands out, a ring
  size_t first_proposal = 0;
  uint32_t proposal_count = 0;
};

// A view of a table: all that saving and loading may touch.
struct FlowState {
  const FlowOptions& options;
  FlowIndex& index;
  BlockPool& held;
  BlockPool& retained;
  OutputBook& book;
  SlotLine& blocked;
  Neighbours& neighbours;
  PendingSyns& pending;
  AdmissionState& admission;
};

// Writes the format of flow_format.h. Changes nothing, the tracking of changes included.
class FlowSaver {
 public:
  explicit FlowSaver(const FlowState& state) : state_(state) {}

  void Save(std::vector<std::byte>* out, Nanoseconds now) const;
  // A flow without the bytes that its streams keep.
  void WriteFields(StateWriter& out, uint32_t slot) const;
  void WriteBlocked(StateWriter& out) const;

 private:
  void WriteFlow(StateWriter& out, uint32_t slot) const;
  void WriteLists(StateWriter& out) const;
  void WriteNeighbours(StateWriter& out) const;
  void WritePending(StateWriter& out) const;

  FlowState state_;
};

}  // namespace falcon
