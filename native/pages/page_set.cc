#include "pages/page_set.h"

#include <algorithm>
#include <bit>
#include <iterator>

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

size_t PageSet::EndOf(const Chunks::value_type& part) const {
  const auto& [number, chunk] = part;
  return number * kSetChunkPages + (chunk.words.empty() ? chunk.count : PagesOf(number));
}

PageSet::Chunks::const_iterator PageSet::PartFrom(size_t page) const {
  // Most sets are made in ascending order.
  const size_t chunk = page / kSetChunkPages;
  const bool is_last = chunks_.empty() || chunks_.rbegin()->first <= chunk;
  const auto next = is_last ? chunks_.end() : chunks_.upper_bound(chunk);
  return next != chunks_.begin() && EndOf(*std::prev(next)) > page ? std::prev(next) : next;
}

PageSet::Chunks::iterator PageSet::Split(size_t chunk) {
  const auto next = chunks_.lower_bound(chunk);
  if (next == chunks_.begin()) return next;
  auto& before = *std::prev(next);
  const size_t page = chunk * kSetChunkPages;
  const size_t end = EndOf(before);
  if (end <= page) return next;
  before.second.count -= end - page;
  return chunks_.emplace_hint(next, chunk, Chunk{end - page, {}});
}

PageSet::Chunks::iterator PageSet::Open(size_t chunk) {
  const auto at = chunks_.try_emplace(Split(chunk), chunk);
  auto& [count, words] = at->second;
  if (!words.empty()) return at;
  if (count > PagesOf(chunk)) Split(chunk + 1);
  words.assign(WordsOf(PagesOf(chunk)), count == 0 ? 0 : kAllBits);
  words.back() &= ValidBits(chunk * kSetChunkWords + words.size() - 1);
  return at;
}

void PageSet::Close(Chunks::iterator chunk) {
  auto& [count, words] = chunk->second;
  if (count == 0) {
    chunks_.erase(chunk);
  } else if (count == PagesOf(chunk->first)) {
    words = std::vector<uint64_t>();
    Join(chunk);
  }
}

void PageSet::Join(Chunks::iterator full) {
  const auto append_next = [this](Chunks::iterator part) {
    const auto next = std::next(part);
    if (next == chunks_.end() || !part->second.words.empty() || !next->second.words.empty() ||
        EndOf(*part) != next->first * kSetChunkPages)
      return;
    part->second.count += next->second.count;
    chunks_.erase(next);
  };
  append_next(full);
  if (full != chunks_.begin()) append_next(std::prev(full));
}

PageSet::Chunks::iterator PageSet::Erase(size_t first, size_t end) {
  const auto behind = Split(end);
  return chunks_.erase(Split(first), behind);
}

PageRun PageSet::NextStep(size_t from) const {
  auto at = PartFrom(from);
  for (size_t parts = 0; parts < kStepParts && at != chunks_.end(); ++parts) ++at;
  return {from, (at == chunks_.end() ? pages_ : at->first * kSetChunkPages) - from};
}

size_t PageSet::Count() const {
  size_t count = 0;
  for (const auto& [number, chunk] : chunks_) count += chunk.count;
  return count;
}

bool PageSet::Test(size_t page) const {
  FALCON_CHECK(page < pages_);
  const auto at = PartFrom(page);
  if (at == chunks_.end() || at->first > page / kSetChunkPages) return false;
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

PageSet::Chunks::iterator PageSet::OpenUnlessFull(size_t chunk) {
  const auto at = PartFrom(chunk * kSetChunkPages);
  if (at == chunks_.end() || at->first > chunk) return Open(chunk);
  // Erasing nothing makes the iterator mutable without a second search.
  return at->second.words.empty() ? chunks_.end() : chunks_.erase(at, at);
}

void PageSet::SetRun(PageRun run) {
  FALCON_CHECK(run.first <= pages_ && run.count <= pages_ - run.first);
  const size_t end = run.first + run.count;
  const size_t end_of_whole = end == pages_ ? end : end / kSetChunkPages * kSetChunkPages;
  for (size_t page = run.first; page < end;) {
    const size_t number = page / kSetChunkPages;
    const bool whole = page % kSetChunkPages == 0 && page < end_of_whole;
    const size_t until = whole ? end_of_whole : std::min(end, (number + 1) * kSetChunkPages);
    if (whole) {
      Join(chunks_.emplace_hint(Erase(number, ChunksOf(until)), number, Chunk{until - page, {}}));
    } else {
      SetInChunk({page, until - page});
    }
    page = until;
  }
}

void PageSet::SetInChunk(PageRun run) {
  const auto at = OpenUnlessFull(run.first / kSetChunkPages);
  if (at == chunks_.end()) return;
  auto& [count, words] = at->second;
  for (size_t page = run.first, end = run.first + run.count; page < end;
       page += kSetWordPages - page % kSetWordPages) {
    const size_t from = page % kSetWordPages;
    const uint64_t bits = WordBits(from, std::min(kSetWordPages, from + end - page));
    count += AddBits(&words[page % kSetChunkPages / kSetWordPages], bits);
  }
  Close(at);
}

void PageSet::SetWords(size_t first, std::span<const uint64_t> words) {
  while (!words.empty()) {
    const size_t offset = first % kSetChunkWords;
    const auto part = words.first(std::min(words.size(), kSetChunkWords - offset));
    const bool adds = std::ranges::any_of(part, [](uint64_t word) { return word != 0; });
    const auto at = adds ? OpenUnlessFull(first / kSetChunkWords) : chunks_.end();
    if (at != chunks_.end()) {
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

void PageSet::UnitePart(const PageSet& whole, size_t first, PageRun within) {
  FALCON_CHECK(first % kSetWordPages == 0 && first + pages_ <= whole.pages_);
  const size_t start = std::max(first, within.first);
  const size_t end = std::min(first + pages_, within.first + within.count);
  if (start >= end) return;
  for (auto at = whole.PartFrom(start);
       at != whole.chunks_.end() && at->first * kSetChunkPages < end; ++at) {
    const size_t base = at->first * kSetChunkPages;
    const size_t from = std::max(start, base);
    const size_t count = std::min(end, whole.EndOf(*at)) - from;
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
  // Each set skips to the other's next part.
  for (size_t chunk = 0;;) {
    const auto own = PartFrom(chunk * kSetChunkPages);
    if (own == chunks_.end()) return;
    chunk = std::max(chunk, own->first);
    const auto theirs = other.PartFrom(chunk * kSetChunkPages);
    if (theirs == other.chunks_.end()) return;
    const std::vector<uint64_t>& words = theirs->second.words;
    if (theirs->first > chunk) {
      chunk = theirs->first;
    } else if (words.empty()) {
      const size_t end = ChunksOf(other.EndOf(*theirs));
      Erase(chunk, end);
      chunk = end;
    } else {
      const auto at = Open(chunk++);
      for (size_t i = 0; i < words.size(); ++i)
        at->second.count -= RemoveBits(&at->second.words[i], words[i]);
      Close(at);
    }
  }
}

void PageSet::Intersect(const PageSet& other) {
  PageSet only_here = *this;
  only_here.Subtract(other);
  Subtract(only_here);
}

size_t PageSet::Next(size_t from) const {
  if (from >= pages_) return pages_;
  for (auto at = PartFrom(from); at != chunks_.end(); ++at) {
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
  for (auto at = PartFrom(from);
       from < end && at != chunks_.end() && at->first * kSetChunkPages <= from; ++at) {
    const size_t base = at->first * kSetChunkPages;
    const size_t limit = std::min(EndOf(*at), end) - base;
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
