// What the tcp fabric sends: the descriptor, the greeting of a stream and the headers of its
// frames. Everything is little-endian and checked before it is believed.
//
// The greeting: the dialler says hello, and shows by a code that it has the listener's token. The
// listener answers with a challenge. From the token, the hello and the challenge both make the
// keys of the stream (tcp_stream.h). Its first record each way is the connection's number: the
// dialler's shows that its hello was not somebody else's, said again, and the listener's that the
// connection is welcome. The token itself is never sent here.
//
// A dialler offers AES-GCM by the end of its nonce, and the listener accepts by the magic of its
// challenge. Both go into the keys.
#pragma once

#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <span>
#include <string>
#include <string_view>

#include "fabric/fabric.h"
#include "fabric/tcp_stream.h"
#include "os/status.h"

namespace falcon {

static_assert(std::endian::native == std::endian::little);

inline constexpr uint32_t kTcpVersion = 3;
inline constexpr uint64_t kTcpHelloMagic = 0x3130'4C48'4E4F'4C46;      // "FLONHL01"
inline constexpr uint64_t kTcpChallengeMagic = 0x3130'4843'4E4F'4C46;  // "FLONCH01"
inline constexpr uint64_t kTcpAesMagic = 0x3153'4541'4E4F'4C46;        // "FLONAES1"
inline constexpr uint64_t kMaxTcpRegionBytes = 1ull << 40;
inline constexpr size_t kMaxTcpOperationBytes = 1 << 30;

using TcpToken = std::array<uint8_t, 32>;  // random, of one incarnation of a fabric
using TcpNonce = std::array<uint8_t, 32>;  // random, of one stream

// The first bytes of a stream, from the dialler.
struct TcpHello {
  uint64_t magic;
  uint32_t version;
  uint8_t from;
  uint8_t to;
  uint8_t encrypts;
  uint8_t zero;
  uint64_t connection;
  TcpNonce nonce;
  std::array<uint8_t, 16> code;  // of all before, by the listener's token
};
static_assert(sizeof(TcpHello) == 72);

// The listener's answer.
struct TcpChallenge {
  uint64_t magic;
  TcpNonce nonce;
};
static_assert(sizeof(TcpChallenge) == 40);

enum class TcpKind : uint8_t { kWrite = 1, kRead = 2, kAnswer = 3 };

// In front of the bytes of a write or of an answer; a read has none behind it. A header is never
// cut by the end of a record, and bytes only where a word of the receiver's memory ends.
struct TcpFrame {
  uint64_t offset;
  uint32_t length;
  uint32_t sequence;  // of the operation within its connection, from 1; an answer has its read's
  TcpKind kind;
  uint8_t region;
  uint16_t exposure;  // that the region was attached by; 0: a region of the receiver's own
  uint32_t zero;
};
static_assert(sizeof(TcpFrame) == 24);

TcpHello MakeTcpHello(PeerId from, PeerId to, uint64_t connection, bool encrypts,
                      const TcpToken& token, TcpSuite suite = FastestTcpSuite());
TcpChallenge MakeTcpChallenge(const TcpHello& hello, TcpSuite suite = FastestTcpSuite());
TcpFrame MakeTcpFrame(TcpKind kind, RemoteAddress address, size_t length, uint64_t operation,
                      uint16_t exposure = 0);
[[nodiscard]] bool IsSound(const TcpHello& hello, PeerId self, bool encrypts,
                           const TcpToken& token);
[[nodiscard]] bool IsSound(const TcpChallenge& challenge, const TcpHello& hello);
[[nodiscard]] bool IsSound(const TcpFrame& frame, uint64_t operation);
// Of the dialler's side; the listener's are the other way round.
TcpKeys MakeTcpKeys(const TcpHello& hello, const TcpChallenge& challenge, const TcpToken& token);
[[nodiscard]] TcpKeys Reversed(const TcpKeys& keys);

// The first record of either direction.
void SealTcpGreeting(TcpStream* stream, uint64_t connection);
[[nodiscard]] bool IsTcpGreeting(std::span<const std::byte> record, uint64_t connection);

// How many of `left` bytes fit into `room`, if they are to end where a word of the receiver's
// memory does; `at` is where they begin there.
[[nodiscard]] size_t WholeWords(uint64_t at, size_t left, size_t room);

// Everything a peer must know of a member.
struct TcpMember {
  PeerId self = 0;
  std::string address;
  uint16_t port = 0;
  TcpToken token{};
  std::array<uint64_t, kMaxRegions> region_bytes{};  // 0: no such region

  [[nodiscard]] std::string Descriptor() const;
  // Takes a descriptor that anybody may have made up. Errors: FABRIC_CONNECT.
  static Status Parse(std::string_view descriptor, TcpMember* member);
};

// It may still be malformed.
[[nodiscard]] inline bool IsTcpDescriptor(std::string_view descriptor) {
  return descriptor.starts_with("falcon-tcp ");
}

// True if `bytes` from `address` on are within regions of these sizes.
[[nodiscard]] bool IsWithin(const std::array<uint64_t, kMaxRegions>& region_bytes,
                            RemoteAddress address, uint64_t bytes);

}  // namespace falcon
