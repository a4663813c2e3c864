// How many connections each client host has open: in a full table the one with the most makes room.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <span>

#include "os/clock.h"
#include "os/hash.h"
#include "vm/packet/packet.h"

namespace falcon {

// Hosts are counted in places that a seed decides, so that nobody can aim at another's. Two hosts
// in one place count as one.
class FlowSources {
 public:
  using Place = uint16_t;

  explicit FlowSources(uint64_t seed) : seed_(seed) {}

  // An IPv4 address, or the network of 64 bits that an IPv6 host has for itself.
  [[nodiscard]] Place Of(const Address& client) const {
    const auto bytes = std::as_bytes(std::span(client));
    return static_cast<Place>(HashBytes(IsMappedIpv4(client) ? bytes : bytes.first(8), seed_) %
                              kPlaces);
  }
  void Add(const Address& client) { ++counts_[Of(client)]; }
  void Remove(const Address& client) { --counts_[Of(client)]; }
  [[nodiscard]] uint32_t count(Place place) const { return counts_[place]; }
  // A connection of another host was ended for one of this place. That counts as if it had been
  // kept, for a minute or so: who ends what it took, and comes again, would go on for ever.
  void Took(Place place) { ++taken_[place]; }
  [[nodiscard]] uint32_t taken(Place place, Nanoseconds now) {
    if (now >= forget_at_) {
      taken_ = {};
      forget_at_ = now + 60 * kSecond;
    }
    return taken_[place];
  }
  [[nodiscard]] Place Heaviest() const {
    return static_cast<Place>(std::ranges::max_element(counts_) - counts_.begin());
  }

 private:
  static constexpr size_t kPlaces = 1024;
  uint64_t seed_;
  std::array<uint32_t, kPlaces> counts_{};
  std::array<uint32_t, kPlaces> taken_{};
  Nanoseconds forget_at_ = 0;
};

}  // namespace falcon
