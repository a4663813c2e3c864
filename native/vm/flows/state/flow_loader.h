// Loads a saved state (flow_format.h) into a flow table. The state is read twice: first to check
// every part against this table's bounds, and only then to apply it.
#pragma once

#include <span>

#include "vm/flows/state/flow_state.h"

namespace falcon {

class FlowLoader {
 public:
  FlowLoader(const FlowState& state, std::span<const std::byte> saved, Nanoseconds now)
      : state_(state), saved_(saved), now_(now) {}

  // FLOW_STATE if the state is damaged or does not fit. Changes nothing.
  [[nodiscard]] Status Check();
  // Check must have passed, and the table must be empty.
  void Apply();

 private:
  // What a state needs of this table's bounds; collected while it is read.
  struct StateNeeds;

  // These return null, or what is wrong.
  [[nodiscard]] const char* ReadState(bool apply);
  [[nodiscard]] const char* ReadFlow(StateReader& in, StateNeeds* needs, bool apply);
  [[nodiscard]] const char* ReadOrders(StateReader& in, StateNeeds* needs, bool apply);
  [[nodiscard]] const char* ReadNeighbours(StateReader& in, bool apply);
  [[nodiscard]] const char* ReadPending(StateReader& in, bool apply);
  [[nodiscard]] const char* ReadAdmission(StateReader& in, bool apply);
  [[nodiscard]] bool FlowIsSound(const Flow& flow) const;

  FlowState state_;
  std::span<const std::byte> saved_;
  Nanoseconds now_;
};

}  // namespace falcon
