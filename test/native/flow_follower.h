// Follows a flow table by its deltas, and checks the result against a full
// Save.
#pragma once

#include "frame_builder.h"
#include "vm/flows/state/flow_mirror.h"

namespace falcon::test {

struct Follower {
  // Returns the size of the delta.
  size_t Follow(FlowTable& table, Nanoseconds now, bool all = false) {
    Bytes saved, delta;
    table.Save(&saved, now);
    table.SaveChanges(&delta, all, now);
    CHECK(mirror.Apply(delta).ok());
    const Bytes state = Assembled();
    CHECK(state.size() == saved.size());
    CHECK(std::memcmp(state.data(), saved.data(), saved.size()) == 0);
    return delta.size();
  }
  [[nodiscard]] Bytes Assembled() const {
    Bytes state;
    mirror.Assemble(&state);
    return state;
  }

  FlowMirror mirror;
};

}  // namespace falcon::test
