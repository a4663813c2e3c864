#include "vm/flows/syn_cookies.h"

#include <sodium.h>

#include <cstring>

#include "os/hash.h"

namespace falcon {

static_assert(crypto_shorthash_KEYBYTES == 16);

SynCookies::SynCookies(uint64_t secret) {
  const uint64_t words[2] = {MixWords(secret ^ kMixA, kMixB), MixWords(secret ^ kMixB, kMixA)};
  std::memcpy(key_.data(), words, sizeof words);
}

Seq SynCookies::Compose(const FlowKey& key, Seq client_iss, uint32_t code, int64_t slot) const {
  std::array<uint8_t, 52> bytes{};
  std::memcpy(bytes.data(), key.client.data(), 16);
  std::memcpy(bytes.data() + 16, key.vm.data(), 16);
  std::memcpy(bytes.data() + 32, &key.client_port, 2);
  std::memcpy(bytes.data() + 34, &key.vm_port, 2);
  std::memcpy(bytes.data() + 36, &client_iss, 4);
  std::memcpy(bytes.data() + 40, &code, 4);
  std::memcpy(bytes.data() + 44, &slot, 8);
  uint64_t hash = 0;
  crypto_shorthash(reinterpret_cast<unsigned char*>(&hash), bytes.data(), bytes.size(),
                   key_.data());
  return static_cast<Seq>(slot & 31) << 27 | code << 24 | static_cast<Seq>(hash & 0xFFFFFF);
}

Seq SynCookies::Make(const FlowKey& key, Seq client_iss, const Offer& offer,
                     Nanoseconds now) const {
  uint32_t mss = kMss.size() - 1;
  while (mss > 0 && kMss[mss] > offer.mss) --mss;
  return Compose(key, client_iss, mss << 1 | (offer.sack ? 1 : 0), (now - since_) / kSlot);
}

std::optional<SynCookies::Offer> SynCookies::Read(const FlowKey& key, Seq client_iss, Seq cookie,
                                                  Nanoseconds now) const {
  const uint32_t code = cookie >> 24 & 7;
  const int64_t slot = (now - since_) / kSlot;
  for (const int64_t then : {slot, slot - 1}) {
    if (Compose(key, client_iss, code, then) == cookie)
      return Offer{kMss[code >> 1], (code & 1) != 0};
  }
  return std::nullopt;
}

size_t SynCookies::FinishSyn(std::span<std::byte> into, const TcpSegment& segment,
                             const Offer& offer) {
  constexpr size_t kOptionBytes = 8;
  const size_t at = SegmentHeaderBytes(segment);
  const uint8_t options[kOptionBytes] = {
      2, 4, static_cast<uint8_t>(offer.mss >> 8),     static_cast<uint8_t>(offer.mss & 0xFF),
      1, 1, static_cast<uint8_t>(offer.sack ? 4 : 1), static_cast<uint8_t>(offer.sack ? 2 : 1)};
  std::memcpy(into.data() + at, options, sizeof options);
  const size_t length = FinishSegment(into, segment, sizeof options);
  into[at - kTcpHeaderBytes + 12] = std::byte{(kTcpHeaderBytes + kOptionBytes) / 4 << 4};
  FillTcpChecksums(into.first(length), ParseFrame(into.first(length)));
  return length;
}

}  // namespace falcon
