// SYNs that this primary has proposed and the log has not given back yet. Between the two, the
// table does not know the flow, and an old segment on the same ports must not slip into the log
// behind the SYN, where it would define the flow. A fixed number of places, one per hash: a place
// that is taken over costs its flow this protection only.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <span>

#include "os/clock.h"
#include "vm/flows/flow.h"
#include "vm/tracked_array.h"

namespace falcon {

class PendingSyns {
 public:
  static constexpr size_t kPlaces = 4096;
  static constexpr Nanoseconds kMaxAge = 60 * kSecond;  // a proposal that came to nothing

  struct Entry {
    uint64_t hash = 0;
    Seq client_iss = 0;
    bool used = false;
    Nanoseconds since = 0;
    FlowKey key;  // another replica hashes it otherwise
  };

  PendingSyns() : places_(kPlaces) {}

  void Add(uint64_t hash, const FlowKey& key, Seq client_iss, Nanoseconds now) {
    Entry& entry = places_.Edit(Place(hash));
    count_ += entry.used ? 0 : 1;
    entry = {hash, client_iss, true, now, key};
  }
  // How many are on their way. Those that came to nothing are left out after a while.
  [[nodiscard]] size_t count(Nanoseconds now) {
    if (count_ > 0 && now >= count_again_) {
      count_again_ = now + kSecond;
      count_ = static_cast<size_t>(std::ranges::count_if(
          entries(), [now](const Entry& e) { return e.used && now - e.since <= kMaxAge; }));
    }
    return count_;
  }
  // True if a SYN of this key is on its way through the log.
  [[nodiscard]] bool Has(uint64_t hash, Nanoseconds now) {
    const Entry& entry = places_[Place(hash)];
    return entry.used && entry.hash == hash && now - entry.since <= kMaxAge;
  }
  void Delivered(uint64_t hash, Seq client_iss) {
    Entry& entry = places_.Edit(Place(hash));
    if (!entry.used || entry.hash != hash || entry.client_iss != client_iss) return;
    entry.used = false;
    count_ -= std::min<size_t>(count_, 1);
  }
  void Clear() {
    places_.Fill(Entry{});
    count_ = 0;
  }

  [[nodiscard]] std::span<const Entry> entries() const { return places_.view(); }
  template <typename Take>
  void TakeChanged(bool all, Take take) {
    places_.TakeChanged(all, take);
  }

 private:
  [[nodiscard]] static size_t Place(uint64_t hash) {
    return static_cast<size_t>(hash >> 32) % kPlaces;
  }

  TrackedArray<Entry> places_;
  size_t count_ = 0;
  Nanoseconds count_again_ = 0;
};

}  // namespace falcon
