#include "plane/stream/sent_digests.h"

#include <algorithm>
#include <bit>

namespace falcon {
namespace {

size_t PartsFor(size_t pages, size_t budget_bytes) {
  const size_t fit = budget_bytes / sizeof(uint64_t) / std::max<size_t>(pages, 1);
  return std::bit_floor(std::clamp<size_t>(fit, 1, PartHasher::kPartsMost));
}

}  // namespace

SentDigests::SentDigests(size_t pages, size_t budget_bytes)
    : pages_(pages),
      parts_(PartsFor(pages, budget_bytes)),
      digests_(pages * parts_ * sizeof(uint64_t)) {}

// With a new key a digest is independent of all stored ones, so they need not be cleared.
void SentDigests::Forget() { hasher_ = PartHasher(MakeDigestKey()); }

BlockMask SentDigests::Update(uint64_t page, const std::byte* content) {
  auto* stored = reinterpret_cast<uint64_t*>(digests_.data()) + page * parts_;
  return hasher_.Update(content, {stored, parts_});
}

}  // namespace falcon
