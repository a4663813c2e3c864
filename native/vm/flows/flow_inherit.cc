// What a table leaves for the next daemon, and what it makes of the last one's (flow_record.h).
#include <algorithm>

#include "os/check.h"
#include "vm/flows/flow_engine.h"

namespace falcon {
namespace {

constexpr Nanoseconds kStationsInterval = 100 * kMillisecond;

bool IsWholeEntry(const FlowRecord::Entry& entry) {
  return entry.used == 1 && IsMappedIpv4(entry.key.client) == IsMappedIpv4(entry.key.vm) &&
         entry.link_bytes >= kEthernetHeaderBytes && entry.link_bytes <= kMaxLinkBytes &&
         (entry.link_bytes - kEthernetHeaderBytes) % kVlanTagBytes == 0;
}

// Both ends are reset as soon as they send.
Flow LostFlow(const FlowRecord::Entry& entry, Nanoseconds now) {
  Flow flow;
  flow.key = entry.key;
  flow.defined = true;
  flow.divergence = FlowDivergence::kReset;
  flow.last_heard = now;
  flow.to_guest.length = static_cast<uint8_t>(entry.link_bytes);
  std::copy_n(entry.link.begin(), entry.link_bytes, flow.to_guest.bytes.begin());
  return flow;
}

}  // namespace

size_t FlowRecordBytes(const FlowOptions& options) {
  return FlowRecord::BytesFor(FlowEngine::SlotsFor(options));
}

void FlowEngine::Inherit(std::span<std::byte> record, Nanoseconds now) {
  FALCON_CHECK(index_.size() == 0);
  record_.Attach(record, index_.slots());
  stations_.Load(record_.ReadStations());
  std::vector<uint32_t> free;
  for (auto slot = static_cast<uint32_t>(index_.slots()); slot-- > 0;) {
    const FlowRecord::Entry entry = record_.Read(slot);
    if (!IsWholeEntry(entry) || index_.Find(entry.key) != nullptr) {
      free.push_back(slot);
      continue;
    }
    Flow* flow = index_.Restore(slot, LostFlow(entry, now));
    book_.Open(*flow, 0);
    book_.Lose(*flow, flow->divergence);
    index_.MoveTo(flow, FlowIndex::kClosed);
    Reschedule(flow, now);
    record_.Add(*flow);
    ++counters_.flows_opened;
  }
  if (index_.size() > 0) index_.SetFree(free);
}

void FlowEngine::Record(const Flow& flow) {
  if (flow.NeedsTable()) record_.Add(flow);
}

void FlowEngine::RecordStations(Nanoseconds now) {
  if (now < record_stations_at_) return;
  record_stations_at_ = now + kStationsInterval;
  record_.SetStations(stations_.bytes());
}

}  // namespace falcon
