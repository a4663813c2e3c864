// ICMP errors quote the beginning of the packet that they are about, with the sequence numbers that
// it had on the wire. A guest believes an error only if it quotes numbers of its own (RFC 5927), so
// they are translated like those of a segment.
#pragma once

#include <cstddef>
#include <span>

#include "vm/packet/packet.h"

namespace falcon {

struct Quote {
  // Of the quoted packet: addresses, ports, `seq`, `tcp_at`; `end` is where the quote ends, at
  // least 8 bytes behind tcp_at.
  Packet segment;
  size_t icmp_at = 0;

  [[nodiscard]] bool HasAck() const { return segment.tcp_at + kAckOffset + 4 <= segment.end; }
};

// False: the frame is no ICMP error that quotes a TCP segment.
[[nodiscard]] bool ReadQuote(Frame frame, const Packet& packet, Quote* quote);
// Replaces a number of the quoted header, and updates the checksums of the segment, if it is part
// of the quote, and of the error, so that what was damaged stays so.
void ReplaceQuoted(std::span<std::byte> frame, const Quote& quote, size_t offset_in_tcp_header,
                   Seq value);

}  // namespace falcon
