#include "pages/page_set_reader.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <vector>

#include "os/bytes.h"
#include "os/memory_file.h"
#include "pages/file_io.h"
#include "pages/page_set_layout.h"

namespace falcon {
namespace {

// A word has up to 32 runs of pages, which their users handle one by one.
constexpr size_t kPieceWordRuns = 2048;

// How many of the runs begin in their first kStepParts chunks.
size_t RunsOfOneStep(std::span<const WordRun> runs) {
  size_t chunks = 1;
  for (size_t at = 1; at < runs.size(); ++at) {
    if (runs[at].first / kSetChunkWords != runs[at - 1].first / kSetChunkWords) ++chunks;
    if (chunks > kStepParts) return at;
  }
  return runs.size();
}

}  // namespace

Status PageSetReader::Misfit() const {
  return {"PAGE_SET", path_ + " is not a set of " + std::to_string(pages_) + " pages"};
}

Status PageSetReader::Open(const std::string& path, size_t pages) {
  path_ = path;
  pages_ = pages;
  offset_ = 0;
  file_ = OpenMemoryFile(path, O_RDONLY);
  if (!file_.valid()) return {"PAGE_SET", ErrnoText("open " + path, errno)};
  if (fstat(file_.get(), &opened_) != 0) return {"PAGE_SET", ErrnoText("stat " + path, errno)};
  if (!S_ISREG(opened_.st_mode) || size() > PageSet::MostBytes(pages)) return Misfit();
  uint32_t count = 0;
  if (Status s = Read(std::as_writable_bytes(std::span(&count, 1))); !s.ok()) return s;
  offset_ = sizeof count;
  return size() == offset_ + count * sizeof(WordRun) ? Ok() : Misfit();
}

Status PageSetReader::Read(std::span<std::byte> into) const {
  if (const int error = ReadOrWriteAll(pread, file_.get(), offset_, into))
    return {"PAGE_SET", ErrnoText("read " + path_, error)};
  struct stat now {};
  if (fstat(file_.get(), &now) != 0) return {"PAGE_SET", ErrnoText("stat " + path_, errno)};
  if (now.st_size != opened_.st_size || now.st_mtim.tv_sec != opened_.st_mtim.tv_sec ||
      now.st_mtim.tv_nsec != opened_.st_mtim.tv_nsec)
    return {"PAGE_SET", path_ + " was rewritten while it was read"};
  return Ok();
}

Status PageSetReader::Next(PageSet* piece) {
  *piece = PageSet(pages_);
  std::vector<WordRun> runs(std::min(kPieceWordRuns, (size() - offset_) / sizeof(WordRun)));
  if (Status s = Read(std::as_writable_bytes(std::span(runs))); !s.ok()) return s;
  const auto count = static_cast<uint32_t>(RunsOfOneStep(runs));
  offset_ += count * sizeof(WordRun);
  std::vector<std::byte> bytes;
  Append(&bytes, std::as_bytes(std::span(&count, 1)));
  Append(&bytes, std::as_bytes(std::span(runs).first(count)));
  std::span<const std::byte> rest = bytes;
  return piece->TakeFrom(&rest, SetFormat::kRuns);
}

}  // namespace falcon
