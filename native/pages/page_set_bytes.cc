// A PageSet as bytes.
#include <array>
#include <cstring>
#include <string>
#include <utility>

#include "os/bytes.h"
#include "os/check.h"
#include "pages/page_set.h"
#include "pages/page_set_layout.h"

namespace falcon {
namespace {

static_assert(std::endian::native == std::endian::little && sizeof(WordRun) == 16);

void AddRun(std::vector<WordRun>* runs, size_t first, size_t count, uint64_t bits) {
  if (count == 0 || bits == 0) return;
  WordRun* last = runs->empty() ? nullptr : &runs->back();
  if (last != nullptr && last->bits == bits && last->first + last->count == first) {
    last->count += static_cast<uint32_t>(count);
  } else {
    runs->push_back({static_cast<uint32_t>(first), static_cast<uint32_t>(count), bits});
  }
}

Status Beyond() { return {"PAGE_SET", "a page beyond the end of the guest"}; }

}  // namespace

std::vector<WordRun> PageSet::WordRuns() const {
  std::vector<WordRun> runs;
  for (const auto& [number, chunk] : chunks_) {
    const size_t first = number * kSetChunkWords;
    for (size_t i = 0; i < chunk.words.size(); ++i) AddRun(&runs, first + i, 1, chunk.words[i]);
    if (!chunk.words.empty()) continue;
    const size_t last = first + WordsOf(chunk.count) - 1;
    AddRun(&runs, first, last - first, kAllBits);
    AddRun(&runs, last, 1, ValidBits(last));
  }
  return runs;
}

void PageSet::Save(std::span<std::byte> into) const {
  FALCON_CHECK(into.size() == SavedBytes());
  std::ranges::fill(into, std::byte{0});
  for (const WordRun run : WordRuns()) {
    for (size_t word = run.first; word < size_t{run.first} + run.count; ++word)
      std::memcpy(&into[word * sizeof run.bits], &run.bits, sizeof run.bits);
  }
}

void PageSet::AppendTo(std::vector<std::byte>* to, SetFormat format) const {
  if (format == SetFormat::kBitmap) {
    to->resize(to->size() + SavedBytes());
    return Save(std::span(*to).last(SavedBytes()));
  }
  const std::vector<WordRun> runs = WordRuns();
  const auto count = static_cast<uint32_t>(runs.size());
  Append(to, std::as_bytes(std::span(&count, 1)));
  Append(to, std::as_bytes(std::span(runs)));
}

Status PageSet::Load(std::span<const std::byte> bytes) {
  if (bytes.size() != SavedBytes()) {
    return {"PAGE_SET", std::to_string(bytes.size()) + " bytes instead of " +
                            std::to_string(SavedBytes()) + " for " + std::to_string(pages_) +
                            " pages"};
  }
  PageSet loaded(pages_);
  std::array<uint64_t, kSetChunkWords> buffer;  // the bytes may lie at any address
  for (size_t first = 0; first < WordsOf(pages_); first += buffer.size()) {
    const auto words = std::span(buffer).first(std::min(buffer.size(), WordsOf(pages_) - first));
    std::memcpy(words.data(), &bytes[first * sizeof(uint64_t)], words.size_bytes());
    if ((words.back() & ~ValidBits(first + words.size() - 1)) != 0) return Beyond();
    loaded.SetWords(first, words);
  }
  *this = std::move(loaded);
  return Ok();
}

Status PageSet::TakeRuns(std::span<const std::byte>* bytes) {
  uint32_t count = 0;
  if (bytes->size() >= sizeof count) std::memcpy(&count, bytes->data(), sizeof count);
  const size_t length = sizeof count + size_t{count} * sizeof(WordRun);
  if (bytes->size() < length) return {"PAGE_SET", "a set of pages is cut"};
  PageSet loaded(pages_);
  size_t end = 0;
  for (size_t at = sizeof count; at < length; at += sizeof(WordRun)) {
    WordRun run{};
    std::memcpy(&run, &(*bytes)[at], sizeof run);
    if (run.first < end || run.count == 0) return {"PAGE_SET", "runs of pages are out of order"};
    end = size_t{run.first} + run.count;
    if (end > WordsOf(pages_) || (run.bits & ~ValidBits(end - 1)) != 0) return Beyond();
    loaded.SetWords(run);
  }
  *this = std::move(loaded);
  *bytes = bytes->subspan(length);
  return Ok();
}

Status PageSet::TakeFrom(std::span<const std::byte>* bytes, SetFormat format) {
  if (format == SetFormat::kRuns) return TakeRuns(bytes);
  Status status = Load(bytes->first(std::min(bytes->size(), SavedBytes())));
  if (status.ok()) *bytes = bytes->subspan(SavedBytes());
  return status;
}

}  // namespace falcon
