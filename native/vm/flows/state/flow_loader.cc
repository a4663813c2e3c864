#include "vm/flows/state/flow_loader.h"

#include <algorithm>
#include <tuple>

#include "os/check.h"

namespace falcon {
namespace {

bool IsLinkLength(size_t bytes) {
  static_assert(kCardTagBytes == kVlanTagBytes);
  return bytes >= kEthernetHeaderBytes && bytes <= kMaxLinkBytes &&
         (bytes - kEthernetHeaderBytes) % kVlanTagBytes == 0;
}

bool IsSound(const SynOptions& options) {
  return options.mss >= kMinMss && (options.scale <= kMaxScale || options.scale == kNoScale);
}

bool KeyBefore(const FlowKey& a, const FlowKey& b) {
  return std::tie(a.client, a.vm, a.client_port, a.vm_port) <
         std::tie(b.client, b.vm, b.client_port, b.vm_port);
}

}  // namespace

struct FlowLoader::StateNeeds {
  explicit StateNeeds(size_t slots) : used(slots, 0), listed(slots, 0) {}
  size_t held_blocks = 0, retained_blocks = 0;
  std::vector<uint8_t> used;    // per slot: a flow has it
  std::vector<uint8_t> listed;  // per slot: the list that its flow must be in
  std::vector<FlowKey> keys;
};

Status FlowLoader::Check() {
  uint32_t crc = 0;
  if (Status status = kFlowStateEnvelope.Check(saved_, &crc); !status.ok()) return status;
  const char* why = ReadState(false);
  return why == nullptr ? Ok() : Status("FLOW_STATE", why);
}

void FlowLoader::Apply() {
  FALCON_CHECK(state_.index.size() == 0);
  FALCON_CHECK(ReadState(true) == nullptr);
}

const char* FlowLoader::ReadState(bool apply) {
  StateReader in(saved_.subspan(FlowEnvelope::kBytes), now_);
  uint32_t slots = 0, flows = 0;
  in.Number(slots);
  in.Number(flows);
  if (!in.ok() || slots != state_.index.slots()) return "of a table of another size";
  if (flows > slots) return "more flows than slots";
  StateNeeds needs(slots);
  needs.keys.reserve(flows);
  for (uint32_t i = 0; i < flows; ++i) {
    if (const char* why = ReadFlow(in, &needs, apply); why != nullptr) return why;
  }
  if (needs.held_blocks > state_.held.blocks() || needs.retained_blocks > state_.retained.blocks())
    return "more bytes than there is room for";
  std::ranges::sort(needs.keys, KeyBefore);
  if (std::ranges::adjacent_find(needs.keys) != needs.keys.end()) return "a flow twice";
  if (const char* why = ReadOrders(in, &needs, apply); why != nullptr) return why;
  if (const char* why = ReadNeighbours(in, apply); why != nullptr) return why;
  if (const char* why = ReadPending(in, apply); why != nullptr) return why;
  if (const char* why = ReadAdmission(in, apply); why != nullptr) return why;
  if (!state_.book.LoadApplications(in, apply)) return "outputs that are compared otherwise";
  return in.at_end() ? nullptr : "something behind its end";
}

const char* FlowLoader::ReadFlow(StateReader& in, StateNeeds* needs, bool apply) {
  uint32_t slot = 0;
  Nanoseconds deadline = 0;
  Flow read;
  in.Limited(slot, static_cast<uint32_t>(state_.index.slots() - 1));
  VisitFlow(in, read, deadline);
  if (!in.ok() || !FlowIsSound(read)) return "a flow that cannot be";
  const FlowIndex::List proper = !read.defined                    ? FlowIndex::kHalfOpen
                                 : read.closed || read.diverged() ? FlowIndex::kClosed
                                                                  : FlowIndex::kNoList;
  if (read.list != proper) return "a flow in a wrong list";
  if (needs->used[slot] != 0) return "a slot twice";
  needs->used[slot] = 1;
  needs->listed[slot] = read.list;
  needs->keys.push_back(read.key);
  // What the source's guest had said by then leaves when this one is a copy, and when others are,
  // if they are relied on too.
  if (state_.options.synchronised && read.ready())
    read.released = SeqMax(read.released, read.client_ack);
  Flow* flow = apply ? state_.index.Restore(slot, read) : nullptr;

  constexpr uint32_t kMaxSkip = BlockPool::kBlockBytes - 1;
  const size_t held = read.input.KeptBytes(), retained = RetainedBytes(read);
  uint32_t skip = 0;
  in.Limited(skip, kMaxSkip);
  needs->held_blocks += ByteQueue::BlocksFor(skip, held);
  if (apply) flow->input.kept().Restore(state_.held, skip, held);
  read.input.ForEachRun([&](size_t at, size_t count) {
    const auto bytes = in.Skip(count);
    if (apply) flow->input.kept().Write(state_.held, at, bytes);
  });
  in.Limited(skip, kMaxSkip);
  needs->retained_blocks += ByteQueue::BlocksFor(skip, retained);
  const auto bytes = in.Skip(retained);
  if (apply) {
    flow->output.kept().Restore(state_.retained, skip, retained);
    flow->output.kept().Write(state_.retained, 0, bytes);
    state_.index.deadlines.Set(slot, deadline);
  }
  if (!state_.book.LoadFlow(in, read, slot, apply)) return "an output that cannot be";
  return in.ok() ? nullptr : "a flow that is cut short";
}

bool FlowLoader::FlowIsSound(const Flow& flow) const {
  if (IsMappedIpv4(flow.key.client) != IsMappedIpv4(flow.key.vm)) return false;
  if (!IsSound(flow.client_options) || !IsSound(flow.guest_options)) return false;
  if (flow.reoffers > Flow::kMaxBackOff || !IsLinkLength(flow.to_guest.length)) return false;
  const bool spoke = flow.to_wire.length != 0;
  if (spoke ? !IsLinkLength(flow.to_wire.length) : flow.guest_iss_known) return false;
  if (!flow.input.StateIsSound(state_.options.hold_bytes_per_flow)) return false;
  if (flow.diverged() && flow.input.KeptBytes() > 0) return false;
  const size_t retained = RetainedBytes(flow);
  return retained <= state_.options.retain_bytes_per_flow && (flow.defined || retained == 0);
}

// The lists, the free slots and the line of blocked flows.
const char* FlowLoader::ReadOrders(StateReader& in, StateNeeds* needs, bool apply) {
  const size_t slots = state_.index.slots();
  std::vector<uint32_t> order;
  const auto read = [&](auto belongs) {
    std::vector<uint8_t> seen(slots, 0);
    uint32_t count = 0;
    in.Limited(count, static_cast<uint32_t>(slots));
    order.clear();
    for (uint32_t i = 0; i < count && in.ok(); ++i) {
      uint32_t slot = 0;
      in.Limited(slot, static_cast<uint32_t>(slots - 1));
      if (!in.ok() || seen[slot] != 0 || !belongs(slot)) return false;
      seen[slot] = 1;
      order.push_back(slot);
    }
    return in.ok();
  };
  for (const auto list : {FlowIndex::kHalfOpen, FlowIndex::kClosed}) {
    const auto belongs = [&](uint32_t s) {
      return needs->used[s] != 0 && needs->listed[s] == list;
    };
    if (!read(belongs)) return "a list that cannot be";
    size_t members = 0;
    for (uint32_t s = 0; s < slots; ++s) members += belongs(s) ? 1 : 0;
    if (members != order.size()) return "a list that lacks a flow";
    if (list == FlowIndex::kHalfOpen && members > 2 * state_.options.max_half_open)
      return "too many half-open flows";
    for (const uint32_t slot : order) {
      if (apply) state_.index.MoveTo(&state_.index.Edit(slot), list);
    }
  }
  if (!read([&](uint32_t s) { return needs->used[s] == 0; })) return "free slots that cannot be";
  if (order.size() + needs->keys.size() != slots) return "slots that are neither free nor used";
  if (apply) state_.index.SetFree(order);
  if (!read([](uint32_t) { return true; })) return "a line of blocked flows that cannot be";
  if (!apply) return nullptr;
  for (const uint32_t slot : order) state_.blocked.Push(slot);
  return nullptr;
}

const char* FlowLoader::ReadNeighbours(StateReader& in, bool apply) {
  uint64_t clock = 0;
  uint32_t count = 0;
  in.Number(clock);
  in.Limited(count, static_cast<uint32_t>(state_.neighbours.entries().size()));
  for (uint32_t i = 0; i < count && in.ok(); ++i) {
    Neighbours::Entry entry;
    VisitNeighbour(in, entry);
    if (!in.ok() || entry.heard > clock || !state_.neighbours.MayHold(entry))
      return "a neighbour that cannot be";
    entry.used = true;
    if (apply) state_.neighbours.Restore(entry);
  }
  if (!in.ok()) return "neighbours that are cut short";
  if (apply) state_.neighbours.SetClock(clock);
  return nullptr;
}

const char* FlowLoader::ReadPending(StateReader& in, bool apply) {
  uint32_t count = 0;
  in.Limited(count, PendingSyns::kPlaces);
  for (uint32_t i = 0; i < count && in.ok(); ++i) {
    PendingSyns::Entry syn;
    VisitPending(in, syn);
    if (apply && in.ok())
      state_.pending.Add(state_.index.Hash(syn.key), syn.key, syn.client_iss, syn.since);
  }
  return in.ok() ? nullptr : "waiting SYNs that are cut short";
}

const char* FlowLoader::ReadAdmission(StateReader& in, bool apply) {
  AdmissionState admission(0);
  admission.VisitState(in);
  for (size_t i = 0; i < admission.proposal_count; ++i) {
    if (ParseFrame(admission.Proposal(i).view()).kind != PacketKind::kTcp) in.Fail();
  }
  if (!in.ok()) return "proposals that cannot be";
  if (apply) state_.admission = admission;
  return nullptr;
}

}  // namespace falcon
