// SYN cookies (RFC 4987, section 3.6): in a flood of SYNs the table answers for the guest, and
// keeps nothing. What the client's acknowledgement must bring back stands in the sequence number:
//
//     5 bits: when | 3 bits: MSS, SACK | 24 bits: a keyed hash of it all
//
// Window scales have no room in it, so such a connection does without.
#pragma once

#include <array>
#include <optional>

#include "os/clock.h"
#include "vm/flows/flow.h"

namespace falcon {

class SynCookies {
 public:
  static constexpr Nanoseconds kSlot = 64 * kSecond;  // valid in this one and the next

  struct Offer {
    uint16_t mss = 0;
    bool sack = false;
  };

  explicit SynCookies(uint64_t secret);
  // The server's initial sequence number for a client that offers this.
  [[nodiscard]] Seq Make(const FlowKey& key, Seq client_iss, const Offer& offer,
                         Nanoseconds now) const;
  // What the client had offered; nothing if the number is no cookie of ours.
  [[nodiscard]] std::optional<Offer> Read(const FlowKey& key, Seq client_iss, Seq cookie,
                                          Nanoseconds now) const;

  // A SYN or SYN-ACK with these options. Returns the frame's length.
  static size_t FinishSyn(std::span<std::byte> into, const TcpSegment& segment, const Offer& offer);

  // Part of a table's state: who takes over from a copy knows the cookies that are out.
  template <typename Archive>
  void VisitState(Archive& archive) {
    archive.Bytes(std::as_writable_bytes(std::span(key_)));
    archive.Time(since_);
  }

 private:
  static constexpr std::array<uint16_t, 4> kMss = {536, 1220, 1440, 1460};

  [[nodiscard]] Seq Compose(const FlowKey& key, Seq client_iss, uint32_t code, int64_t slot) const;

  std::array<uint8_t, 16> key_{};
  Nanoseconds since_ = 0;  // slots are counted from here
};

}  // namespace falcon
