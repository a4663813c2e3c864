#include "pages/part_hasher.h"

#include <sodium/randombytes.h>

#include <cstring>
#include <utility>

namespace falcon {

PartHasher::PartHasher(const DigestKey& key) {
  static_assert(std::tuple_size_v<DigestKey> == randombytes_SEEDBYTES);
  randombytes_buf_deterministic(&key_, sizeof key_, key.data());
  key_.factor |= 1;
}

uint64_t PartHasher::DigestOf(const std::byte* part, size_t words) const {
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

BlockMask PartHasher::Update(const std::byte* content, std::span<uint64_t> digests) const {
  const size_t blocks = kPageBlocks / digests.size();
  const size_t words = kPageWords / digests.size();
  const BlockMask first_part = ~BlockMask{0} >> (kPageBlocks - blocks);
  BlockMask changed = 0;
  for (size_t part = 0; part < digests.size(); ++part) {
    const uint64_t digest = DigestOf(content + part * blocks * kBlockBytes, words);
    const bool differs = std::exchange(digests[part], digest) != digest;
    changed |= (differs ? first_part : 0) << (part * blocks);
  }
  return changed;
}

}  // namespace falcon
