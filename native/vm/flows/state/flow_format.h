// The saved state of a flow table, which replicas of different releases exchange.
//
//   state  = magic, version, length of the body, CRC32C of the body, body
//   body   = slots; flows; half-open, closed, free and blocked slots; neighbours; pending SYNs;
//            admission state; output totals by application
//
// Fragments that wait for reassembly are left out: they belong to this replica's tap. Slots and
// lists keep their order, so a loaded table also evicts, retransmits and reports in the same order.
#pragma once

#include <span>
#include <vector>

#include "os/status.h"
#include "vm/flows/flow.h"
#include "vm/flows/flow_index.h"
#include "vm/flows/pending_syns.h"
#include "vm/flows/state/state_archive.h"
#include "vm/lan/neighbours.h"

namespace falcon {

// The header of a state, or of a delta.
struct FlowEnvelope {
  static constexpr size_t kBytes = 20;
  uint32_t magic, version;

  // Appends a header and the body that write(StateWriter&) makes. Returns the body's checksum.
  template <typename Write>
  uint32_t Append(std::vector<std::byte>* out, Nanoseconds now, Write write) const {
    const size_t start = out->size();
    out->resize(start + kBytes);
    {
      StateWriter body(out, now);
      write(body);
    }
    return Seal(std::span(*out).subspan(start));
  }
  // Fills in the header at the start of `record`, and returns the checksum.
  [[nodiscard]] uint32_t Seal(std::span<std::byte> record) const;
  // FLOW_STATE unless `record` is complete and undamaged.
  [[nodiscard]] Status Check(std::span<const std::byte> record, uint32_t* crc) const;
};

inline constexpr FlowEnvelope kFlowStateEnvelope{0x46574C46, 4};  // "FLWF"

template <typename Archive, typename Bytes>
void VisitBytes(Archive& archive, Bytes& bytes) {
  archive.Bytes(std::as_writable_bytes(std::span(bytes)));
}

template <typename Archive>
void VisitKey(Archive& archive, FlowKey& key) {
  VisitBytes(archive, key.client);
  VisitBytes(archive, key.vm);
  archive.Number(key.client_port);
  archive.Number(key.vm_port);
}

template <typename Archive>
void VisitOptions(Archive& archive, SynOptions& options) {
  archive.Number(options.mss);
  archive.Number(options.scale);
  archive.Number(options.sack);
}

// A header or frame of at most `kept.bytes.size()` bytes.
template <typename Archive, typename Kept>
void VisitKept(Archive& archive, Kept& kept) {
  archive.Limited(kept.length, static_cast<decltype(kept.length)>(kept.bytes.size()));
  archive.Bytes(std::span(kept.bytes).first(kept.length));
}

// Everything of a flow but the bytes that its streams keep.
template <typename Archive>
void VisitFlow(Archive& archive, Flow& flow, Nanoseconds& deadline) {
  archive.Time(deadline);
  archive.Limited(flow.list, FlowIndex::kLists - 1);
  VisitKey(archive, flow.key);
  archive.Number(flow.client_iss);
  archive.Number(flow.wire_iss);
  archive.Number(flow.defined);
  archive.Number(flow.client_ack);
  archive.Number(flow.client_edge);
  archive.Number(flow.window_seq);
  archive.Number(flow.client_window);
  VisitOptions(archive, flow.client_options);
  archive.Number(flow.guest_iss_known);
  archive.Number(flow.earlier_guest_iss_known);
  archive.Number(flow.guest_iss);
  archive.Number(flow.earlier_guest_iss);
  archive.Number(flow.guest_next);
  archive.Number(flow.guest_window);
  VisitOptions(archive, flow.guest_options);
  archive.Due(flow.guest_reset_at);
  archive.Number(flow.released);
  archive.Due(flow.asked_at);
  archive.Due(flow.spoke_at);
  archive.Due(flow.heard_at);
  archive.Number(flow.unanswered);
  archive.Due(flow.probed_at);
  archive.Number(flow.short_by);
  archive.Number(flow.open_by);
  archive.Number(flow.opened_here);
  archive.Number(flow.closed);
  archive.Number(flow.client_reset);
  archive.Number(flow.reset_offered);
  archive.Number(flow.ack_owed);
  archive.Choice(flow.divergence, FlowDivergence::kReset);
  archive.Number(flow.syn_offers);
  archive.Number(flow.reoffers);
  archive.Number(flow.probe_answers);
  archive.Number(flow.asks);
  archive.Number(flow.has_room);
  archive.Number(flow.ending);
  archive.Due(flow.looked_at);
  archive.Time(flow.last_heard);
  archive.Due(flow.syn_offer_at);
  archive.Due(flow.hold_until);
  archive.Due(flow.reoffer_at);
  VisitKept(archive, flow.handshake);
  VisitKept(archive, flow.to_guest);
  VisitKept(archive, flow.to_wire);
  flow.input.VisitState(archive);
  flow.output.VisitState(archive);
}

template <typename Archive>
void VisitNeighbour(Archive& archive, Neighbours::Entry& entry) {
  VisitBytes(archive, entry.address);
  VisitBytes(archive, entry.mac);
  archive.Number(entry.card);
  archive.Number(entry.shown);
  archive.Number(entry.heard);
}

template <typename Archive>
void VisitPending(Archive& archive, PendingSyns::Entry& entry) {
  VisitKey(archive, entry.key);
  archive.Number(entry.client_iss);
  archive.Time(entry.since);
}

inline void WriteSlots(StateWriter& out, std::span<const uint32_t> slots) {
  out.Number(static_cast<uint32_t>(slots.size()));
  out.Bytes(std::as_bytes(slots));
}

[[nodiscard]] inline size_t RetainedBytes(const Flow& flow) {
  return flow.diverged() ? 0 : static_cast<size_t>(flow.output.end() - flow.output.begin());
}

}  // namespace falcon
