// The chunks and words of a PageSet, for the files that implement it.
#pragma once

#include <algorithm>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <span>

namespace falcon {

inline constexpr size_t kSetWordPages = 64;
inline constexpr size_t kSetChunkWords = 512;  // 128 MiB of guest
inline constexpr size_t kSetChunkPages = kSetChunkWords * kSetWordPages;
inline constexpr uint64_t kAllBits = ~uint64_t{0};

inline size_t WordsOf(size_t pages) { return (pages + kSetWordPages - 1) / kSetWordPages; }
inline size_t ChunksOf(size_t pages) { return (pages + kSetChunkPages - 1) / kSetChunkPages; }

// Bits [from, to) of a word; from < to <= 64.
inline uint64_t WordBits(size_t from, size_t to) {
  return kAllBits >> (kSetWordPages - (to - from)) << from;
}

// Both return how many bits have changed.
inline size_t AddBits(uint64_t* word, uint64_t bits) {
  bits &= ~*word;
  *word |= bits;
  return bits == 0 ? 0 : static_cast<size_t>(std::popcount(bits));
}

inline size_t RemoveBits(uint64_t* word, uint64_t bits) {
  bits &= *word;
  *word ^= bits;
  return bits == 0 ? 0 : static_cast<size_t>(std::popcount(bits));
}

// The first bit from `from` on that has this value; `end` at most.
inline size_t FindBit(std::span<const uint64_t> words, size_t from, size_t end, bool value) {
  const size_t limit = std::min(words.size(), WordsOf(end));
  uint64_t mask = WordBits(from % kSetWordPages, kSetWordPages);
  for (size_t i = from / kSetWordPages; i < limit; ++i, mask = kAllBits) {
    const uint64_t bits = (value ? words[i] : ~words[i]) & mask;
    if (bits != 0)
      return std::min(end, i * kSetWordPages + static_cast<size_t>(std::countr_zero(bits)));
  }
  return end;
}

}  // namespace falcon
