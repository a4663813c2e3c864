// Multicast group membership: IGMP (RFC 3376) and MLD (RFC 3810).
#pragma once

#include <vector>

#include "vm/packet/packet.h"

namespace falcon {

// A host joins, confirms or leaves a group.
[[nodiscard]] bool IsGroupReport(Frame frame, const Packet& packet);

// General queries that hosts answer within 100 ms, as untagged frames. Their source addresses lose
// every election of a querier, and they leave the hosts' timers at the defaults.
[[nodiscard]] std::vector<std::byte> IgmpQuery();
[[nodiscard]] std::vector<std::byte> MldQuery();

}  // namespace falcon
