#include "vm/flows/state/flow_record.h"

#include <algorithm>
#include <atomic>
#include <cstring>

#include "os/check.h"

namespace falcon {

void FlowRecord::Attach(std::span<std::byte> memory, size_t slots) {
  FALCON_CHECK(memory.size() >= BytesFor(slots));
  memory_ = memory;
  used_.assign(slots, 0);
}

FlowRecord::Entry FlowRecord::Read(uint32_t slot) const {
  Entry entry{};
  std::memcpy(&entry, At(slot), sizeof entry);
  return entry;
}

std::vector<std::byte> FlowRecord::ReadStations() const {
  uint32_t bytes = 0;
  std::memcpy(&bytes, memory_.data(), sizeof bytes);
  const auto stations =
      memory_.subspan(sizeof bytes, std::min<size_t>(bytes, kEntriesAt - sizeof bytes));
  return {stations.begin(), stations.end()};
}

// The process may be killed at any instruction, so an entry counts only once it is whole.
void FlowRecord::SetUsed(uint32_t slot, bool used) {
  const uint32_t word = used ? 1 : 0;
  std::atomic_signal_fence(std::memory_order_seq_cst);
  std::memcpy(At(slot), &word, sizeof word);
  std::atomic_signal_fence(std::memory_order_seq_cst);
  used_[slot] = static_cast<uint8_t>(word);
}

void FlowRecord::Add(const Flow& flow) {
  if (memory_.empty() || Has(flow.index)) return;
  Entry entry{0, flow.key, flow.to_guest.length, {}};
  std::ranges::copy(flow.to_guest.view(), entry.link.begin());
  constexpr size_t kFrom = sizeof entry.used;
  std::memcpy(At(flow.index) + kFrom, std::as_bytes(std::span(&entry, 1)).data() + kFrom,
              sizeof entry - kFrom);
  SetUsed(flow.index, true);
}

void FlowRecord::Remove(uint32_t slot) {
  if (Has(slot)) SetUsed(slot, false);
}

void FlowRecord::SetStations(std::span<const std::byte> stations) {
  if (memory_.empty()) return;
  const auto bytes = static_cast<uint32_t>(stations.size());
  std::ranges::copy(stations, memory_.begin() + sizeof bytes);
  std::memcpy(memory_.data(), &bytes, sizeof bytes);
}

}  // namespace falcon
