// Digests of the parts of a page, by which an epoch leaves out what a backup has already.
//
// A digest is NH on 64-bit words (Black et al., "UMAC", 1999), cut to 64 bits by multiply-shift
// (Dietzfelbinger et al., 1997). Both are universal, and the guest sees neither key nor digest. So
// whatever it writes, a difference goes unseen with a probability below 2^-62.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>

#include "pages/digest.h"

namespace falcon {

class PartHasher {
 public:
  static constexpr size_t kPartsMost = 8;  // their digests fill a cache line

  explicit PartHasher(const DigestKey& key);

  // Replaces the digests of a page with those of `content`, and returns the blocks of the parts
  // whose digests have changed. The number of parts is a power of two.
  BlockMask Update(const std::byte* content, std::span<uint64_t> digests) const;

 private:
  static constexpr size_t kPageWords = kPageBytes / sizeof(uint64_t);

  [[nodiscard]] uint64_t DigestOf(const std::byte* part, size_t words) const;

  struct Key {
    std::array<uint64_t, kPageWords> words;
    __uint128_t factor, offset;
  };
  Key key_{};
};

}  // namespace falcon
