// The connections that cannot go on without their flow, in memory that outlives this process.
//
// A guest outlives its daemon, and the flow table does not. Most connections then pass unchanged.
// One whose sequence numbers are translated would go on with wrong ones, so the next daemon has to
// know it, and reset it. The layout is shared with later releases.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "vm/flows/flow.h"
#include "vm/lan/stations.h"

namespace falcon {

class FlowRecord {
 public:
  struct Entry {
    uint32_t used;
    FlowKey key;
    uint32_t link_bytes;
    std::array<std::byte, 36> link;  // of the client's frames
  };
  static_assert(sizeof(Entry) == 80 && kMaxLinkBytes <= sizeof(Entry::link));

  [[nodiscard]] static size_t BytesFor(size_t slots) { return kEntriesAt + slots * sizeof(Entry); }

  // `memory` has BytesFor(slots), and is zero or another FlowRecord's. Without it nothing is kept.
  void Attach(std::span<std::byte> memory, size_t slots);
  // What the last process has left, which may be anything.
  [[nodiscard]] Entry Read(uint32_t slot) const;
  [[nodiscard]] std::vector<std::byte> ReadStations() const;

  [[nodiscard]] bool Has(uint32_t slot) const { return slot < used_.size() && used_[slot] != 0; }
  void Add(const Flow& flow);
  void Remove(uint32_t slot);
  void SetStations(std::span<const std::byte> stations);

 private:
  // The length of the stations, and the stations, come first.
  static constexpr size_t kEntriesAt = sizeof(uint32_t) + Stations::kMax * sizeof(Station);

  void SetUsed(uint32_t slot, bool used);
  [[nodiscard]] std::byte* At(uint32_t slot) const {
    return memory_.data() + kEntriesAt + slot * sizeof(Entry);
  }

  std::span<std::byte> memory_;
  std::vector<uint8_t> used_;  // QEMU could write the memory
};

}  // namespace falcon
