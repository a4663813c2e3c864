#include "plane/stream/epoch.h"

#include <algorithm>
#include <bit>
#include <cstring>

#include "os/check.h"
#include "os/prefetch.h"
#include "os/worker_pool.h"

#if defined(__x86_64__)
#include <immintrin.h>
#endif

namespace falcon {
namespace {

constexpr size_t kBlocks = 64;
constexpr size_t kBlockSize = kPageBytes / kBlocks;
constexpr uint64_t kWhole = UINT64_MAX;
constexpr uint64_t kNoPage = UINT64_MAX;
constexpr size_t kWays = 8;
// A full set takes one of so many pages that miss it, so that a bulk writer pays for few copies and
// leaves the hot pages cached.
constexpr uint8_t kMissesPerEviction = 16;
constexpr size_t kSharedPages = 256;  // fewer are not worth a helper's wake-up
// Of a page. The processor's own prefetcher follows a longer copy.
constexpr size_t kPrefetchedBlocks = 8;

struct PageHeader {
  uint64_t page;
  uint64_t mask;
};

#if defined(__x86_64__)
// Both pages are usually in another core's cache. The processor's own prefetcher stops at the end
// of a page, and the next one to compare follows `other`.
__attribute__((target("avx2"))) uint64_t DifferingBlocksAvx2(const std::byte* one,
                                                             const std::byte* other) {
  uint64_t mask = 0;
  for (size_t block = 0; block < kBlocks; ++block, one += kBlockSize, other += kBlockSize) {
    PrefetchLine(other + kPageBytes);
    __m256i a[2];
    __m256i b[2];
    for (size_t half = 0; half < 2; ++half) {
      std::memcpy(&a[half], one + half * sizeof(__m256i), sizeof(__m256i));
      std::memcpy(&b[half], other + half * sizeof(__m256i), sizeof(__m256i));
    }
    const __m256i difference = (a[0] ^ b[0]) | (a[1] ^ b[1]);
    mask |= static_cast<uint64_t>(_mm256_testz_si256(difference, difference) == 0) << block;
  }
  return mask;
}
#endif

// Without a branch or a call for each block, so that the compiler uses vector instructions.
uint64_t DifferingBlocks(const std::byte* one, const std::byte* other) {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2") != 0) return DifferingBlocksAvx2(one, other);
#endif
  uint64_t mask = 0;
  for (size_t block = 0; block < kBlocks; ++block, one += kBlockSize, other += kBlockSize) {
    uint64_t difference = 0;
#pragma GCC unroll 8
    for (size_t at = 0; at < kBlockSize; at += sizeof(uint64_t)) {
      uint64_t a = 0;
      uint64_t b = 0;
      std::memcpy(&a, one + at, sizeof a);
      std::memcpy(&b, other + at, sizeof b);
      difference |= a ^ b;
    }
    mask |= static_cast<uint64_t>(difference != 0) << block;
  }
  return mask;
}

// Calls visit(offset, bytes) for each run of neighbouring blocks.
template <typename Visit>
void ForEachRun(uint64_t mask, Visit visit) {
  while (mask != 0) {
    const auto first = static_cast<size_t>(std::countr_zero(mask));
    const auto count = static_cast<size_t>(std::countr_one(mask >> first));
    visit(first * kBlockSize, count * kBlockSize);
    mask = first + count == kBlocks ? 0 : mask & kWhole << (first + count);
  }
}

}  // namespace

PageEncoder::PageEncoder(size_t cached_pages, size_t ram_pages, size_t digest_bytes)
    : ways_(std::min(kWays, cached_pages)),
      sets_(cached_pages / ways_),
      misses_(sets_),
      contents_(sets_ * ways_ * kPageBytes),
      digests_(ram_pages, digest_bytes) {
  for (size_t slot = 0; slot < sets_ * ways_; ++slot)
    cached_.push_back({kNoPage, contents_.data() + slot * kPageBytes});
}

void PageEncoder::Forget() {
  for (Way& way : cached_) way.page = kNoPage;
  digests_.Forget();
}

size_t PageEncoder::Write(uint64_t page, uint64_t mask, const std::byte* content, std::byte* out) {
  if (mask == 0) return 0;
  const PageHeader header{page, mask};
  std::memcpy(out, &header, sizeof header);
  size_t written = sizeof header;
  ForEachRun(mask, [&](size_t at, size_t bytes) {
    std::memcpy(out + written, content + at, bytes);
    written += bytes;
  });
  return written;
}

void PageEncoder::AppendRange(PageRun range, std::vector<std::byte>* out) {
  const PageHeader header{range.first | FALCON_CHECKPOINT_ZERO_RANGE, range.count};
  const auto bytes = std::as_bytes(std::span(&header, 1));
  out->insert(out->end(), bytes.begin(), bytes.end());
}

std::span<PageEncoder::Way> PageEncoder::SetOf(uint64_t page) {
  return std::span(cached_).subspan(page % sets_ * ways_, ways_);
}

void PageEncoder::Prefetch(uint64_t page) {
  const std::span<Way> set = SetOf(page);
  for (const size_t way : {size_t{0}, ways_ / 2, ways_ - 1}) PrefetchLine(&set[way]);
  if (digests_.Has(page)) digests_.Prefetch(page);
}

uint64_t PageEncoder::Refresh(uint64_t page, const std::byte* content) {
  const std::span<Way> set = SetOf(page);
  // The page's own way, or else the least recently used.
  const auto way = std::ranges::find(set.begin(), set.end() - 1, page, &Way::page);
  std::byte* before = way->content;
  uint64_t mask = kWhole;
  if (way->page == page) {
    mask = DifferingBlocks(before, content);
    ForEachRun(mask,
               [&](size_t at, size_t bytes) { std::memcpy(before + at, content + at, bytes); });
  } else {
    if (digests_.Has(page)) {
      mask = digests_.Update(page, content);
      if (way->page != kNoPage && ++misses_[page % sets_] % kMissesPerEviction != 0) return mask;
    }
    // Digests are not updated while their page is cached.
    if (digests_.Has(way->page)) digests_.Update(way->page, before);
    way->page = page;
    std::memcpy(before, content, kPageBytes);
  }
  std::rotate(set.begin(), way, way + 1);
  return mask;
}

size_t PageEncoder::Encode(std::span<const uint64_t> pages, const std::byte* contents,
                           const GuestShape& shape, std::span<std::byte> out) {
  FALCON_CHECK(out.size() >= pages.size() * kPageBytesMax);
  masks_.resize(pages.size());
  const size_t pieces = pages.size() >= kSharedPages ? WorkerPool::kMostThreads : 1;
  // By set, so that pages which evict each other are in one piece.
  WorkerPool::ParallelFor(pieces, [&](size_t piece) {
    const auto mine = [&](uint64_t page) { return pieces == 1 || page % sets_ % pieces == piece; };
    for (const uint64_t page : pages) {
      if (mine(page)) Prefetch(page);
    }
    for (size_t i = 0; i < pages.size(); ++i) {
      const uint64_t page = pages[i];
      if (!mine(page)) continue;
      if (GuestShape::IsRange(page)) {
        masks_[i] = 0;
      } else {
        masks_[i] = shape.IsDisk(page) ? kWhole : Refresh(page, contents + i * kPageBytes);
      }
    }
  });
  size_t total = 0;
  offsets_.clear();
  unchanged_ram_ = 0;
  for (size_t i = 0; i < pages.size(); ++i) {
    offsets_.push_back(total);
    if (masks_[i] != 0) {
      total += sizeof(PageHeader) + static_cast<size_t>(std::popcount(masks_[i])) * kBlockSize;
    } else if (pages[i] < shape.ram_pages) {
      ++unchanged_ram_;
    }
  }
  WorkerPool::ForEach(pages.size(), total, [&](size_t i) {
    Write(pages[i], masks_[i], contents + i * kPageBytes, out.data() + offsets_[i]);
  });
  return total;
}

void PageChange::Prefetch(const std::byte* content) const {
  uint64_t rest = mask;
  for (size_t count = 0; count < kPrefetchedBlocks && rest != 0; ++count, rest &= rest - 1)
    PrefetchLine(content + static_cast<size_t>(std::countr_zero(rest)) * kBlockSize);
}

void PageChange::ApplyTo(std::byte* content) const {
  const std::byte* from = blocks;
  ForEachRun(mask, [&](size_t at, size_t bytes) {
    std::memcpy(content + at, from, bytes);
    from += bytes;
  });
}

Status ParseEpoch(std::span<const std::byte> bytes, const GuestShape& shape, ParsedEpoch* epoch) {
  EpochHeader& header = epoch->header;
  epoch->changes.clear();
  epoch->zeroed.clear();
  if (bytes.size() < sizeof header) return {"SYNC_PEER", "an epoch has no header"};
  std::memcpy(&header, bytes.data(), sizeof header);
  auto rest = bytes.subspan(sizeof header);
  if (header.bytes != bytes.size() || header.port_bytes > rest.size() ||
      header.device_bytes > kDeviceBytesMax || header.number == 0)
    return {"SYNC_PEER", "an epoch's header is malformed"};
  epoch->port_state = rest.first(header.port_bytes);
  for (rest = rest.subspan(header.port_bytes); !rest.empty();) {
    PageHeader page{};
    if (rest.size() < sizeof page) return {"SYNC_PEER", "an epoch is truncated"};
    std::memcpy(&page, rest.data(), sizeof page);
    rest = rest.subspan(sizeof page);
    if (GuestShape::IsRange(page.page)) {
      const PageRun range = GuestShape::RangeOf(page.page, page.mask);
      if (!shape.MayFollow(epoch->zeroed, range))
        return {"SYNC_PEER", "an epoch has a range outside the disks, or out of order"};
      epoch->zeroed.push_back(range);
      continue;
    }
    const size_t size = static_cast<size_t>(std::popcount(page.mask)) * kBlockSize;
    if (size > rest.size()) return {"SYNC_PEER", "an epoch is truncated"};
    if (!shape.Has(page.page, header.device_bytes))
      return {"SYNC_PEER", "an epoch has a page outside the guest"};
    if (shape.IsDisk(page.page) && page.mask != kWhole)
      return {"SYNC_PEER", "an epoch has a part of a disk page"};
    epoch->changes.push_back({page.page, page.mask, rest.data()});
    rest = rest.subspan(size);
  }
  return Ok();
}

}  // namespace falcon
