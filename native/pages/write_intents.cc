#include "pages/write_intents.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "pages/file_io.h"
#include "vm/rings/intent_layout.h"

namespace falcon {

Status WriteIntents::Open(const IntentFile& file, size_t disk_bytes) {
  *this = {};
  if (file.path.empty()) return Ok();
  file_ = file;
  region_pages_ = (size_t{1} << falcon_intent_shift(disk_bytes)) / kPageBytes;
  durable_.resize((disk_bytes / kPageBytes + region_pages_ - 1) / region_pages_);
  wanted_ = durable_;
  fd_ = UniqueFd(open(file.path.c_str(), O_RDWR | O_CLOEXEC));
  if (fd_.valid() || errno == ENOENT) return Ok();
  return {"DISK_FAILED", ErrnoText("open " + file.path, errno)};
}

void WriteIntents::Add(PageRun pages, Nanoseconds now) {
  if (!fd_.valid() || pages.count == 0) return;
  const size_t last = (pages.first + pages.count - 1) / region_pages_;
  for (size_t slot = pages.first / region_pages_; slot <= last; ++slot) {
    if (std::cmp_greater(durable_[slot], now / kMillisecond)) continue;
    wanted_[slot] = static_cast<uint64_t>((now + file_.term) / kMillisecond + 1);
    lacking_ = true;
  }
}

Status WriteIntents::Store() {
  if (!fd_.valid() || !lacking_) return Ok();
  const int error = flock(fd_.get(), LOCK_EX) == 0 ? Merge() : errno;
  flock(fd_.get(), LOCK_UN);
  if (error == 0) {
    durable_ = wanted_;
    lacking_ = false;
    return Ok();
  }
  if (ftruncate(fd_.get(), 0) != 0 || fsync(fd_.get()) != 0)
    return {"DISK_FAILED", ErrnoText("write " + file_.path, error)};
  fd_.Reset();
  return Ok();
}

int WriteIntents::Merge() {
  struct stat file {};
  if (fstat(fd_.get(), &file) != 0) return errno;
  if (std::cmp_not_equal(file.st_size, FALCON_INTENT_FILE_BYTES)) return EINVAL;
  std::vector<uint64_t> found(wanted_.size());
  if (const int error =
          ReadOrWriteAll(pread, fd_.get(), 0, std::as_writable_bytes(std::span(found))))
    return error;
  for (size_t slot = 0; slot < found.size(); ++slot)
    wanted_[slot] = std::max(wanted_[slot], found[slot]);
  if (const int error = ReadOrWriteAll(pwrite, fd_.get(), 0, std::as_bytes(std::span(wanted_))))
    return error;
  return fdatasync(fd_.get()) == 0 ? 0 : errno;
}

}  // namespace falcon
