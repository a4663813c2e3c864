// Recent output marks, found by flow and place.
//
// Output whose mark is evicted before it is compared waits for a retransmission or a checkpoint.
// The table is therefore set-associative: a mark is evicted only after kWays newer ones have
// fallen into its set, not by the first collision.
#pragma once

#include <array>
#include <cstddef>
#include <vector>

#include "os/hash.h"
#include "vm/flows/flow_table.h"

namespace falcon {

// `Entry` has a member `OutputMark mark`. Flow 0 means unused.
template <typename Entry>
class MarkTable {
 public:
  // Empties the table. The first call allocates it.
  void Reset() { sets_.assign(kSets, {}); }

  [[nodiscard]] Entry* Find(const OutputMark& mark) {
    for (Entry& entry : SetOf(mark).entries) {
      if (entry.mark.flow == mark.flow && entry.mark.place == mark.place) return &entry;
    }
    return nullptr;
  }

  // Replaces the entry of the same flow and place, or else the oldest of its set.
  Entry& Put(const Entry& entry) {
    if (Entry* same = Find(entry.mark); same != nullptr) return *same = entry;
    Set& set = SetOf(entry.mark);
    return set.entries[set.added++ % kWays] = entry;
  }

 private:
  static constexpr size_t kSets = 1024;
  static constexpr size_t kWays = 16;

  struct Set {
    size_t added = 0;
    std::array<Entry, kWays> entries{};
  };

  Set& SetOf(const OutputMark& mark) { return sets_[MarkKey(mark.flow, mark.place) % kSets]; }

  std::vector<Set> sets_;
};

}  // namespace falcon
