#include "fabric/tcp_wire.h"

#include <sodium/crypto_generichash.h>
#include <sodium/randombytes.h>
#include <sodium/utils.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>

#include "os/crc32c.h"

namespace falcon {
namespace {

constexpr size_t kMaxDescriptorBytes = 512;

std::string Hex(std::span<const uint8_t> bytes) {
  constexpr char kDigits[] = "0123456789abcdef";
  std::string text;
  for (const uint8_t byte : bytes) {
    text += kDigits[byte >> 4];
    text += kDigits[byte & 15];
  }
  return text;
}

auto CodeOf(const TcpHello& hello, const TcpToken& token) {
  decltype(hello.code) code{};
  static_assert(code.size() >= crypto_generichash_BYTES_MIN);
  crypto_generichash(code.data(), code.size(), reinterpret_cast<const unsigned char*>(&hello),
                     offsetof(TcpHello, code), token.data(), token.size());
  return code;
}

constexpr size_t kOfferAt = sizeof(TcpNonce) - sizeof kTcpAesMagic;

bool OffersAes(const TcpHello& hello) {
  return std::memcmp(hello.nonce.data() + kOfferAt, &kTcpAesMagic, sizeof kTcpAesMagic) == 0;
}

}  // namespace

TcpHello MakeTcpHello(PeerId from, PeerId to, uint64_t connection, bool encrypts,
                      const TcpToken& token, TcpSuite suite) {
  TcpHello hello{kTcpHelloMagic, kTcpVersion, from, to, static_cast<uint8_t>(encrypts), 0,
                 connection,     {},          {}};
  randombytes_buf(hello.nonce.data(), hello.nonce.size());
  if (suite == TcpSuite::kAes256Gcm)
    std::memcpy(hello.nonce.data() + kOfferAt, &kTcpAesMagic, sizeof kTcpAesMagic);
  hello.code = CodeOf(hello, token);
  return hello;
}

TcpChallenge MakeTcpChallenge(const TcpHello& hello, TcpSuite suite) {
  const bool aes = suite == TcpSuite::kAes256Gcm && OffersAes(hello);
  TcpChallenge challenge{aes ? kTcpAesMagic : kTcpChallengeMagic, {}};
  randombytes_buf(challenge.nonce.data(), challenge.nonce.size());
  return challenge;
}

TcpFrame MakeTcpFrame(TcpKind kind, RemoteAddress address, size_t length, uint64_t operation,
                      uint16_t exposure) {
  return {address.offset,
          static_cast<uint32_t>(length),
          static_cast<uint32_t>(operation),
          kind,
          address.region,
          exposure,
          0};
}

bool IsSound(const TcpHello& hello, PeerId self, bool encrypts, const TcpToken& token) {
  if (hello.magic != kTcpHelloMagic || hello.version != kTcpVersion || hello.zero != 0)
    return false;
  if (hello.to != self || hello.from == self || hello.from >= kMaxMembers) return false;
  if (hello.encrypts != static_cast<uint8_t>(encrypts)) return false;
  const auto code = CodeOf(hello, token);
  return sodium_memcmp(code.data(), hello.code.data(), code.size()) == 0;
}

bool IsSound(const TcpChallenge& challenge, const TcpHello& hello) {
  return challenge.magic == kTcpChallengeMagic ||
         (challenge.magic == kTcpAesMagic && OffersAes(hello));
}

bool IsSound(const TcpFrame& frame, uint64_t operation) {
  return frame.zero == 0 && frame.length <= kMaxTcpOperationBytes &&
         frame.sequence == static_cast<uint32_t>(operation);
}

TcpKeys MakeTcpKeys(const TcpHello& hello, const TcpChallenge& challenge, const TcpToken& token) {
  std::array<unsigned char, sizeof hello + sizeof challenge> said;
  std::memcpy(said.data(), &hello, sizeof hello);
  std::memcpy(said.data() + sizeof hello, &challenge, sizeof challenge);
  std::array<unsigned char, 2 * sizeof(TcpKey)> made;
  static_assert(made.size() <= crypto_generichash_BYTES_MAX);
  crypto_generichash(made.data(), made.size(), said.data(), said.size(), token.data(),
                     token.size());
  TcpKeys keys;
  std::memcpy(keys.out.data(), made.data(), keys.out.size());
  std::memcpy(keys.in.data(), made.data() + keys.out.size(), keys.in.size());
  if (challenge.magic == kTcpAesMagic) keys.suite = TcpSuite::kAes256Gcm;
  return keys;
}

TcpKeys Reversed(const TcpKeys& keys) { return {keys.in, keys.out, keys.suite}; }

void SealTcpGreeting(TcpStream* stream, uint64_t connection) {
  std::memcpy(stream->Room().data(), &connection, sizeof connection);
  stream->Seal(sizeof connection);
}

bool IsTcpGreeting(std::span<const std::byte> record, uint64_t connection) {
  return record.size() == sizeof connection &&
         std::memcmp(record.data(), &connection, sizeof connection) == 0;
}

size_t WholeWords(uint64_t at, size_t left, size_t room) {
  if (left <= room) return left;
  return room - std::min<size_t>(room, (at + room) % 8);
}

std::string TcpMember::Descriptor() const {
  std::string text = "falcon-tcp " + std::to_string(kTcpVersion) + " self " + std::to_string(self) +
                     " address " + address + " port " + std::to_string(port) + " token " +
                     Hex(token) + " regions";
  for (const uint64_t bytes : region_bytes) text += " " + std::to_string(bytes);
  char sum[32];
  std::snprintf(sum, sizeof sum, " sum %08x\n", Crc32c(std::as_bytes(std::span(text))));
  return text + sum;
}

// Reads what it can and then writes it again: only what Descriptor() would have said is right.
Status TcpMember::Parse(std::string_view descriptor, TcpMember* member) {
  const Status bad = {"FABRIC_CONNECT", "not a descriptor of this version of the tcp fabric"};
  if (descriptor.size() > kMaxDescriptorBytes || descriptor.find('\0') != std::string_view::npos)
    return bad;
  static_assert(kMaxRegions == 4);
  unsigned version = 0;
  unsigned self = 0;
  unsigned port = 0;
  char address[64];
  char token[65];
  std::array<unsigned long long, kMaxRegions> bytes{};
  const std::string text(descriptor);
  if (std::sscanf(text.c_str(),
                  "falcon-tcp %9u self %3u address %63s port %5u token %64s regions %20llu %20llu "
                  "%20llu %20llu",
                  &version, &self, address, &port, token, &bytes[0], &bytes[1], &bytes[2],
                  &bytes[3]) != 9)
    return bad;
  if (version != kTcpVersion || self >= kMaxMembers || port == 0 || port > 65535) return bad;
  TcpMember parsed;
  parsed.self = static_cast<PeerId>(self);
  parsed.address = address;
  parsed.port = static_cast<uint16_t>(port);
  if (std::strlen(token) != 2 * parsed.token.size()) return bad;
  for (size_t i = 0; i < parsed.token.size(); ++i) {
    const char digits[] = {token[2 * i], token[2 * i + 1], 0};
    parsed.token[i] = static_cast<uint8_t>(std::strtoul(digits, nullptr, 16));
  }
  for (RegionId region = 0; region < kMaxRegions; ++region) {
    if (bytes[region] > kMaxTcpRegionBytes) return bad;
    parsed.region_bytes[region] = bytes[region];
  }
  if (parsed.Descriptor() != descriptor) return bad;
  *member = parsed;
  return Ok();
}

bool IsWithin(const std::array<uint64_t, kMaxRegions>& region_bytes, RemoteAddress address,
              uint64_t bytes) {
  if (address.region >= kMaxRegions) return false;
  const uint64_t size = region_bytes[address.region];
  return size > 0 && address.offset <= size && bytes <= size - address.offset;
}

}  // namespace falcon
