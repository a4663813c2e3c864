// One epoch of the checkpoint stream, as it travels:
//
//   epoch = EpochHeader, the port's state (port_state.h), (page | range)*
//   page  = number (u64), mask (u64), the 64-byte blocks that the mask names
//   range = first page with FALCON_CHECKPOINT_ZERO_RANGE (u64), count (u64)
//
// Pages are numbered as in vm/rings/checkpoint_layout.h. Disk pages are always whole. A range is
// zeros on the disks; ranges ascend and do not overlap.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "log/entry.h"
#include "os/mapped_memory.h"
#include "os/status.h"
#include "pages/page_set.h"
#include "plane/stream/sent_digests.h"
#include "vm/rings/checkpoint_layout.h"

namespace falcon {

inline constexpr uint64_t kDeviceBytesMax = uint64_t{256} << 20;
inline constexpr uint64_t kPortStateBytesMax = uint64_t{256} << 20;

struct EpochHeader {
  uint64_t bytes;   // of the whole epoch
  uint64_t branch;  // the vm-sync with which its primary began this stream
  uint64_t number;
  Op op;  // the guest had been given the log up to here
  uint64_t port_bytes;
  uint64_t device_bytes;
  uint32_t anchor;     // 1: the disks at this epoch may become a generation
  uint32_t unflushed;  // 1: the guest has made no write durable
};
static_assert(sizeof(EpochHeader) == 56);

struct GuestShape {
  size_t ram_pages = 0;
  size_t pages = 0;  // with those of the disks

  [[nodiscard]] static bool IsDevice(uint64_t page) {
    return (page & FALCON_CHECKPOINT_DEVICE_PAGE) != 0;
  }
  [[nodiscard]] static uint64_t DeviceIndex(uint64_t page) {
    return page & ~FALCON_CHECKPOINT_DEVICE_PAGE;
  }
  [[nodiscard]] bool IsDisk(uint64_t page) const { return page >= ram_pages && page < pages; }
  [[nodiscard]] bool Has(uint64_t page, uint64_t device_bytes) const {
    if (!IsDevice(page)) return page < pages;
    return DeviceIndex(page) < (device_bytes + kPageBytes - 1) / kPageBytes;
  }
  [[nodiscard]] static bool IsRange(uint64_t page) {
    return (page & FALCON_CHECKPOINT_ZERO_RANGE) != 0;
  }
  [[nodiscard]] static PageRun RangeOf(uint64_t page, uint64_t count) {
    return {page & ~FALCON_CHECKPOINT_ZERO_RANGE, count};
  }
  // Whether it lies on the disks, and behind the ranges before it.
  [[nodiscard]] bool MayFollow(std::span<const PageRun> before, PageRun range) const {
    return IsDisk(range.first) && range.count > 0 && range.count <= pages - range.first &&
           (before.empty() || before.back().first + before.back().count <= range.first);
  }
  bool operator==(const GuestShape&) const = default;
};

// Most dirty pages differ from the epoch before in a few words, so what was sent last is cached.
// Of the pages of memory that are not in the cache, digests are kept.
class PageEncoder {
 public:
  static constexpr size_t kPageBytesMax = 2 * sizeof(uint64_t) + kPageBytes;

  explicit PageEncoder(size_t cached_pages, size_t ram_pages = 0, size_t digest_bytes = 0);
  // A backup joins that has not received what is cached.
  void Forget();
  // `contents` has a page for each of `pages`, and `out` kPageBytesMax. Returns the bytes written:
  // none for a range, or for a page that has not changed.
  size_t Encode(std::span<const uint64_t> pages, const std::byte* contents, const GuestShape& shape,
                std::span<std::byte> out);
  // Of the last call of Encode: the pages of the RAM that had not changed.
  [[nodiscard]] size_t unchanged_ram() const { return unchanged_ram_; }
  // Encodes these blocks of a page, and returns the bytes written: none without blocks.
  static size_t Write(uint64_t page, uint64_t mask, const std::byte* content, std::byte* out);
  static void AppendRange(PageRun range, std::vector<std::byte>* out);

 private:
  struct Way {
    uint64_t page;
    std::byte* content;
  };

  [[nodiscard]] std::span<Way> SetOf(uint64_t page);
  // What Refresh looks up. For scattered pages, each lookup would be a cache miss.
  void Prefetch(uint64_t page);
  // The blocks in which the page may differ from what was sent last.
  uint64_t Refresh(uint64_t page, const std::byte* content);

  std::vector<uint64_t> masks_;  // of the pages that are being encoded
  std::vector<size_t> offsets_;
  size_t unchanged_ram_ = 0;
  size_t ways_, sets_;
  std::vector<Way> cached_;      // set by set, the most recently used first
  std::vector<uint8_t> misses_;  // of each set
  MappedMemory contents_;
  SentDigests digests_;
};

struct PageChange {
  uint64_t page;
  uint64_t mask;
  const std::byte* blocks;

  // The first blocks that ApplyTo writes.
  void Prefetch(const std::byte* content) const;
  void ApplyTo(std::byte* content) const;
};

// Points into the bytes that it was parsed from.
struct ParsedEpoch {
  EpochHeader header{};
  std::span<const std::byte> port_state;
  std::vector<PageChange> changes;
  std::vector<PageRun> zeroed;  // before the changes
};

// Checks all of it, so that applying cannot fail half way. Errors: SYNC_PEER.
Status ParseEpoch(std::span<const std::byte> bytes, const GuestShape& shape, ParsedEpoch* epoch);

}  // namespace falcon
