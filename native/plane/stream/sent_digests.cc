#include "plane/stream/sent_digests.h"

#include <sodium/randombytes.h>

#include <algorithm>
#include <bit>
#include <cstring>
#include <utility>

namespace falcon {
namespace {

constexpr size_t kPartsMost = 8;  // their digests fill a cache line

size_t PartsFor(size_t pages, size_t budget_bytes) {
  const size_t fit = budget_bytes / sizeof(uint64_t) / std::max<size_t>(pages, 1);
  return std::bit_floor(std::clamp<size_t>(fit, 1, kPartsMost));
}

}  // namespace

SentDigests::SentDigests(size_t pages, size_t budget_bytes)
    : pages_(pages),
      parts_(PartsFor(pages, budget_bytes)),
      digests_(pages * parts_ * sizeof(uint64_t)) {
  Forget();
}

// With a new offset a digest is independent of all stored ones, so they need not be cleared.
void SentDigests::Forget() {
  randombytes_buf(&key_, sizeof key_);
  key_.factor |= 1;
}

uint64_t SentDigests::DigestOf(const std::byte* part) const {
  const size_t words = kPageWords / parts_;
  __uint128_t sum = 0;
#pragma GCC unroll 4
  for (size_t at = 0; at < words; at += 2) {
    uint64_t even = 0;
    uint64_t odd = 0;
    std::memcpy(&even, part + at * sizeof even, sizeof even);
    std::memcpy(&odd, part + (at + 1) * sizeof odd, sizeof odd);
    even += key_.words[at];
    odd += key_.words[at + 1];
    sum += __uint128_t{even} * odd;
  }
  return static_cast<uint64_t>((sum * key_.factor + key_.offset) >> 64);
}

BlockMask SentDigests::Update(uint64_t page, const std::byte* content) {
  uint64_t* stored = reinterpret_cast<uint64_t*>(digests_.data()) + page * parts_;
  const size_t blocks = kPageBlocks / parts_;
  const BlockMask first_part = ~BlockMask{0} >> (kPageBlocks - blocks);
  BlockMask changed = 0;
  for (size_t part = 0; part < parts_; ++part) {
    const uint64_t digest = DigestOf(content + part * blocks * kBlockBytes);
    const bool differs = std::exchange(stored[part], digest) != digest;
    changed |= (differs ? first_part : 0) << (part * blocks);
  }
  return changed;
}

}  // namespace falcon
