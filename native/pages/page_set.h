// Sets of guest pages. A set is a bitmap in chunks. It stores a part for each mixed chunk and for
// each run of full ones, so an operation costs what the set has in parts, whatever the guest's
// size.
//
// As bytes, a set has one of two formats, both little-endian, with the lowest page in the lowest
// bit of a 64-bit word:
//
//   bitmap = word*
//   runs   = count (u32), WordRun*      ascending, without overlap
//
// QEMU writes its dirty log as runs.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <span>
#include <vector>

#include "os/status.h"

namespace falcon {

inline constexpr size_t kPageBytes = 4096;
// Memory and disks together: 1 PiB, less a word, so that words are counted in 32 bits.
inline constexpr size_t kMaxPages = (size_t{1} << 38) - 64;

// A thread that renews the lease handles so many parts of a set in one step, in under 1 ms.
inline constexpr size_t kStepParts = 128;

// Neighbouring pages; count 0: none.
struct PageRun {
  size_t first = 0;
  size_t count = 0;
};

// Neighbouring words of a bitmap that are equal.
struct WordRun {
  uint32_t first;
  uint32_t count;
  uint64_t bits;
};

// Bitmaps serve a disk's windows, and a session that copies only disks.
enum class SetFormat : uint8_t { kBitmap, kRuns };

class PageSet {
 public:
  PageSet() = default;
  // The empty set of a guest with so many pages.
  explicit PageSet(size_t pages);

  [[nodiscard]] size_t pages() const { return pages_; }  // of the guest
  [[nodiscard]] size_t Count() const;
  [[nodiscard]] bool Empty() const { return chunks_.empty(); }
  [[nodiscard]] size_t parts() const { return chunks_.size(); }
  // The pages from `from` to the end of the next kStepParts parts.
  [[nodiscard]] PageRun NextStep(size_t from) const;
  [[nodiscard]] bool Test(size_t page) const;

  // Pages beyond the guest, and sets of guests of another size, are broken invariants.
  void Set(size_t page) { SetRun({page, 1}); }
  void Clear(size_t page);
  void SetRun(PageRun run);
  void SetAll() { SetRun({0, pages_}); }
  void Unite(const PageSet& other);
  // What `whole` has from page `first` on, a multiple of 64, to the end of this set.
  void UnitePart(const PageSet& whole, size_t first) { UnitePart(whole, first, {first, pages_}); }
  // The same for the pages of `whole` in `within`, which begins at a multiple of 64 and ends at
  // one, or behind this set.
  void UnitePart(const PageSet& whole, size_t first, PageRun within);
  void Subtract(const PageSet& other);
  void Intersect(const PageSet& other);

  // The first page of the set at or behind `from`; pages() if there is none.
  [[nodiscard]] size_t Next(size_t from) const;
  // The first run of members at or behind `from`, cut at `most` pages (at least 1).
  [[nodiscard]] PageRun NextRun(size_t from, size_t most) const;

  // How many bytes the bitmap of a guest of this size is.
  [[nodiscard]] static size_t SavedBytes(size_t pages) { return (pages + 63) / 64 * 8; }
  [[nodiscard]] size_t SavedBytes() const { return SavedBytes(pages_); }
  // In either format.
  [[nodiscard]] static size_t MostBytes(size_t pages) {
    return sizeof(uint32_t) + SavedBytes(pages) / sizeof(uint64_t) * sizeof(WordRun);
  }
  // The bitmap. `into` has exactly SavedBytes().
  void Save(std::span<std::byte> into) const;
  void AppendTo(std::vector<std::byte>* to, SetFormat format) const;

  // These take bytes that anybody may have made up. Errors: PAGE_SET; the set is what it was.
  // Exactly a bitmap.
  Status Load(std::span<const std::byte> bytes);
  // The set at the start of *bytes, which then begin behind it.
  Status TakeFrom(std::span<const std::byte>* bytes, SetFormat format);

  bool operator==(const PageSet&) const = default;

 private:
  // Full chunks that are neighbours share one, so equal sets are stored alike.
  struct Chunk {
    size_t count = 0;             // never 0 between two operations
    std::vector<uint64_t> words;  // none: it has `count` pages from its start
    bool operator==(const Chunk&) const = default;
  };
  using Chunks = std::map<size_t, Chunk>;

  [[nodiscard]] size_t PagesOf(size_t chunk) const;
  // The bits of this word of the whole bitmap that stand for pages.
  [[nodiscard]] uint64_t ValidBits(size_t word) const;
  // The page behind a part.
  [[nodiscard]] size_t EndOf(const Chunks::value_type& part) const;
  // The first part that ends behind this page.
  [[nodiscard]] Chunks::const_iterator PartFrom(size_t page) const;
  // Divides a run of full chunks before this one. Returns the first part from there on.
  Chunks::iterator Split(size_t chunk);
  // The chunk with its words spelled out, until Close.
  Chunks::iterator Open(size_t chunk);
  // The same, or the end of `chunks_` if the chunk is full.
  Chunks::iterator OpenUnlessFull(size_t chunk);
  void Close(Chunks::iterator chunk);
  // Joins a run of full chunks with its neighbours.
  void Join(Chunks::iterator full);
  // Removes the chunks [first, end), and returns the part behind them.
  Chunks::iterator Erase(size_t first, size_t end);
  // The run lies in one chunk.
  void SetInChunk(PageRun run);
  void SetWords(size_t first, std::span<const uint64_t> words);
  void SetWords(WordRun run);
  [[nodiscard]] size_t NextMissing(size_t from, size_t end) const;
  [[nodiscard]] std::vector<WordRun> WordRuns() const;
  Status TakeRuns(std::span<const std::byte>* bytes);

  size_t pages_ = 0;
  Chunks chunks_;
};

}  // namespace falcon
