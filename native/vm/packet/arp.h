// The layout of an ARP packet for Ethernet and IPv4.
#pragma once

#include <cstddef>

namespace falcon {

inline constexpr size_t kArpSenderMacAt = 8;
inline constexpr size_t kArpSenderAt = 14;
inline constexpr size_t kArpTargetAt = 24;
inline constexpr size_t kArpBytes = 28;

}  // namespace falcon
