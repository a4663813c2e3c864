#include "pages/page_set.h"

#include <algorithm>
#include <bit>

#include "os/check.h"
#include "pages/page_set_layout.h"

namespace falcon {

PageSet::PageSet(size_t pages) : pages_(pages) { FALCON_CHECK(pages <= kMaxPages); }

size_t PageSet::PagesOf(size_t chunk) const {
  return std::min(kSetChunkPages, pages_ - chunk * kSetChunkPages);
}

uint64_t PageSet::ValidBits(size_t word) const {
  return WordBits(0, std::min(kSetWordPages, pages_ - word * kSetWordPages));
}

PageSet::Chunks::iterator PageSet::Open(size_t chunk) {
  // Most sets are made in ascending order.
  const auto at = chunks_.try_emplace(chunks_.end(), chunk);
  auto& [count, words] = at->second;
  if (!words.empty()) return at;
  words.assign(WordsOf(PagesOf(chunk)), count == 0 ? 0 : kAllBits);
  words.back() &= ValidBits(chunk * kSetChunkWords + words.size() - 1);
  return at;
}

// Returns the next chunk.
PageSet::Chunks::iterator PageSet::Close(Chunks::iterator chunk) {
  auto& [count, words] = chunk->second;
  if (count == 0) return chunks_.erase(chunk);
  if (count == PagesOf(chunk->first)) words = std::vector<uint64_t>();
  return ++chunk;
}

size_t PageSet::Count() const {
  size_t count = 0;
  for (const auto& [number, chunk] : chunks_) count += chunk.count;
  return count;
}

bool PageSet::Test(size_t page) const {
  FALCON_CHECK(page < pages_);
  const auto at = chunks_.find(page / kSetChunkPages);
  if (at == chunks_.end()) return false;
  const std::vector<uint64_t>& words = at->second.words;
  return words.empty() ||
         (words[page % kSetChunkPages / kSetWordPages] >> page % kSetWordPages & 1) != 0;
}

void PageSet::Clear(size_t page) {
  if (!Test(page)) return;
  const auto at = Open(page / kSetChunkPages);
  at->second.words[page % kSetChunkPages / kSetWordPages] ^= uint64_t{1} << page % kSetWordPages;
  --at->second.count;
  Close(at);
}

void PageSet::SetRun(PageRun run) {
  FALCON_CHECK(run.first <= pages_ && run.count <= pages_ - run.first);
  for (size_t page = run.first, end = run.first + run.count; page < end;) {
    const size_t number = page / kSetChunkPages;
    const size_t until = std::min(end, (number + 1) * kSetChunkPages);
    Chunk& chunk = chunks_.try_emplace(chunks_.end(), number)->second;
    if (until - page == PagesOf(number)) chunk = {PagesOf(number), {}};
    if (chunk.count < PagesOf(number)) {
      const auto at = Open(number);
      for (; page < until; page += kSetWordPages - page % kSetWordPages) {
        const size_t from = page % kSetWordPages;
        const uint64_t bits = WordBits(from, std::min(kSetWordPages, from + until - page));
        chunk.count += AddBits(&chunk.words[page % kSetChunkPages / kSetWordPages], bits);
      }
      Close(at);
    }
    page = until;
  }
}

void PageSet::SetWords(size_t first, std::span<const uint64_t> words) {
  while (!words.empty()) {
    const size_t offset = first % kSetChunkWords;
    const auto part = words.first(std::min(words.size(), kSetChunkWords - offset));
    if (std::ranges::any_of(part, [](uint64_t word) { return word != 0; })) {
      const auto at = Open(first / kSetChunkWords);
      for (size_t i = 0; i < part.size(); ++i)
        at->second.count += AddBits(&at->second.words[offset + i], part[i] & ValidBits(first + i));
      Close(at);
    }
    first += part.size();
    words = words.subspan(part.size());
  }
}

void PageSet::SetWords(WordRun run) {
  if (run.bits == kAllBits) return SetRun({run.first * kSetWordPages, run.count * kSetWordPages});
  for (size_t i = 0; i < run.count; ++i) SetWords(run.first + i, std::span(&run.bits, 1));
}

void PageSet::Unite(const PageSet& other) {
  FALCON_CHECK(other.pages_ == pages_);
  if (&other != this) UnitePart(other, 0);
}

void PageSet::UnitePart(const PageSet& whole, size_t first) {
  FALCON_CHECK(first % kSetWordPages == 0 && first + pages_ <= whole.pages_);
  const size_t end = first + pages_;
  for (auto at = whole.chunks_.lower_bound(first / kSetChunkPages);
       at != whole.chunks_.end() && at->first * kSetChunkPages < end; ++at) {
    const size_t base = at->first * kSetChunkPages;
    const size_t from = std::max(first, base);
    const size_t count = std::min(end, base + kSetChunkPages) - from;
    const std::span<const uint64_t> words = at->second.words;
    if (words.empty()) {
      SetRun({from - first, count});
    } else {
      SetWords((from - first) / kSetWordPages,
               words.subspan((from - base) / kSetWordPages, WordsOf(count)));
    }
  }
}

void PageSet::Subtract(const PageSet& other) {
  FALCON_CHECK(other.pages_ == pages_);
  for (auto at = chunks_.begin(); at != chunks_.end();) {
    const auto theirs = other.chunks_.find(at->first);
    if (theirs == other.chunks_.end()) {
      ++at;
      continue;
    }
    const std::vector<uint64_t>& words = theirs->second.words;
    Chunk& chunk = (words.empty() ? at : Open(at->first))->second;
    if (words.empty()) chunk.count = 0;
    for (size_t i = 0; i < words.size(); ++i) chunk.count -= RemoveBits(&chunk.words[i], words[i]);
    at = Close(at);
  }
}

void PageSet::Intersect(const PageSet& other) {
  PageSet only_here = *this;
  only_here.Subtract(other);
  Subtract(only_here);
}

size_t PageSet::Next(size_t from) const {
  if (from >= pages_) return pages_;
  for (auto at = chunks_.lower_bound(from / kSetChunkPages); at != chunks_.end(); ++at) {
    const size_t base = at->first * kSetChunkPages;
    const size_t start = std::max(from, base);
    if (at->second.words.empty()) return start;
    const size_t found = FindBit(at->second.words, start - base, kSetChunkPages, true);
    if (found < kSetChunkPages) return base + found;
  }
  return pages_;
}

// The first page from `from` on that the set lacks; `end` at most.
size_t PageSet::NextMissing(size_t from, size_t end) const {
  for (auto at = chunks_.find(from / kSetChunkPages);
       from < end && at != chunks_.end() && at->first == from / kSetChunkPages; ++at) {
    const size_t base = at->first * kSetChunkPages;
    const size_t limit = std::min(kSetChunkPages, end - base);
    const std::vector<uint64_t>& words = at->second.words;
    from = base + (words.empty() ? limit : FindBit(words, from - base, limit, false));
  }
  return from;
}

PageRun PageSet::NextRun(size_t from, size_t most) const {
  FALCON_CHECK(most > 0);
  const size_t first = Next(from);
  return {first, NextMissing(first, first + std::min(pages_ - first, most)) - first};
}

}  // namespace falcon
