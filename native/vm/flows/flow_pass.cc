// Connections that pass without a flow.
//
// A flow lets an active backup serve a connection with sequence numbers of its own. Where output
// waits for the backups, a connection can do without: its segments pass unchanged, and everything
// that the guest sends on it waits until the backups have sent the same or hold a checkpoint.
//
// The primary decides, and marks the segment in the log so that all replicas agree.
#include <algorithm>

#include "vm/flows/flow_engine.h"

namespace falcon {

bool FlowEngine::MayPass(uint16_t vm_port) const {
  return options_.synchronised &&
         std::ranges::find(options_.immediate_ports, vm_port) == options_.immediate_ports.end();
}

// Without a configured address of that family, only what the guest does can tell.
bool FlowEngine::MayBeOwn(const Address& address) const {
  const auto& own = options_.own_addresses;
  const auto same_family = [&](const Address& one) {
    return IsMappedIpv4(one) == IsMappedIpv4(address);
  };
  return std::ranges::any_of(own, same_family) ? std::ranges::find(own, address) != own.end()
                                               : !forwards_;
}

bool FlowEngine::IsFull(Nanoseconds now) {
  const size_t opening = index_.count(FlowIndex::kHalfOpen) + pending_.count(now);
  return live() + opening >= options_.max_flows || !HasHandshakeRoom(options_.max_half_open, now);
}

bool FlowEngine::DecideToPass(Frame frame, const Packet& packet, Nanoseconds now) {
  if (!MayPass(packet.destination_port) || packet.Has(kTcpRst)) return false;
  const FlowKey key = KeyOfClient(packet);
  Flow* flow = index_.Find(key);
  const bool primary = role_ == FlowRole::kPrimary;
  if (!packet.Has(kTcpSyn)) {
    // Another machine has answered the SYN, or it was a stray one on a connection that passes.
    const bool answered_elsewhere = primary && packet.Has(kTcpAck) && flow != nullptr &&
                                    flow->opened_here && !flow->defined && !flow->guest_iss_known &&
                                    CardOf(frame) == CardOf(flow->to_guest.view()) &&
                                    !CookieOf(packet, now).has_value();
    // At once, so that no SYN-ACK leaves early for a flow that the log is about to drop.
    if (!answered_elsewhere) return false;
    passed_syns_.Add(key, flow->client_iss);
    Remove(flow);
    return true;
  }
  const bool has_flow = flow != nullptr && flow->client_iss == packet.seq;
  if (packet.Has(kTcpAck) || has_flow || OpensOverLive(packet, flow) ||
      pending_.Has(index_.Hash(key), now))
    return false;
  const bool passes = options_.passes_all || passed_syns_.Has(key, packet.seq) ||
                      IsSigned(frame.subspan(packet.OptionsAt(), packet.OptionBytes())) ||
                      !IsForVm(frame) || !MayBeOwn(packet.destination) || (primary && IsFull(now));
  // A guest that has answered it would answer a repetition with options that no flow can have.
  if (passes && primary) passed_syns_.Add(key, packet.seq);
  return passes;
}

// A repeated SYN may be in the log before the segment that drops its flow.
bool FlowEngine::IsPassed(Frame frame, const Packet& packet) const {
  if (!MayPass(packet.destination_port)) return false;
  return HasPassMark(frame, packet) || (role_ == FlowRole::kPrimary && packet.Has(kTcpSyn) &&
                                        passed_syns_.Has(KeyOfClient(packet), packet.seq));
}

void FlowEngine::DeliverPassed(Frame frame, const Packet& packet, Flow* flow) {
  const bool opens = packet.Has(kTcpSyn) && !packet.Has(kTcpAck);
  if (flow != nullptr && opens && flow->client_iss != packet.seq) {
    Replace(flow);
  } else if (flow != nullptr) {
    Remove(flow);
  }
  if (opens) ++counters_.passed;
  NotePassedInput(packet);
  if (!SegmentsToGuest(frame, packet, nullptr)) ++counters_.dropped_to_guest;
}

void FlowEngine::NoteDirect(Frame frame, Nanoseconds now) {
  const Packet packet = ParseFrame(frame);
  if (packet.kind != PacketKind::kTcp) return;
  now_ = now;
  neighbours_.Learn(frame, packet);
  stations_.Received(frame, packet);
  NotePassedInput(packet);
}

void FlowEngine::NotePassedInput(const Packet& packet) {
  if (packet.destination_port != options_.watched_port || !MayPass(packet.destination_port)) return;
  const bool opens = packet.Has(kTcpSyn) && !packet.Has(kTcpAck);
  if (opens && counters_.refuses_since == 0) counters_.refuses_since = now_;
  // A request that comes again has been answered already, or is still owed.
  if (packet.PayloadBytes() > 0 && !passed_requests_.Has(KeyOfClient(packet), packet.seq)) {
    passed_requests_.Add(KeyOfClient(packet), packet.seq);
    if (counters_.asked_since == 0) counters_.asked_since = now_;
  }
}

void FlowEngine::NotePassed(const Packet& packet) {
  if (packet.Has(kTcpSyn) && !packet.Has(kTcpAck) && MayPass(packet.destination_port)) {
    // The guest forwards a client's SYN, and may never see the answer.
    if (Flow* flow = index_.Find(KeyOfClient(packet)); flow != nullptr && !flow->guest_iss_known) {
      forwards_ = true;
      Remove(flow);
    }
  }
  if (!MayPass(options_.watched_port)) return;
  // A segment towards the service's port counts too: a guest that forwards owes no response.
  if (packet.source_port != options_.watched_port &&
      packet.destination_port != options_.watched_port)
    return;
  if (packet.Has(kTcpSyn)) counters_.refuses_since = 0;
  if (packet.PayloadBytes() > 0 || packet.Has(kTcpRst | kTcpFin)) counters_.asked_since = 0;
}

}  // namespace falcon
