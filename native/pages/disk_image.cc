#include "pages/disk_image.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>
#include <vector>

#include "os/check.h"
#include "pages/file_io.h"

namespace falcon {
namespace {

// Shorter ones would only scatter the file.
constexpr size_t kHoleBytes = 16 * kPageBytes;

bool IsZero(std::span<const std::byte> bytes) {
  return bytes[0] == std::byte{0} && std::memcmp(&bytes[0], &bytes[1], bytes.size() - 1) == 0;
}

}  // namespace

Status DiskImage::Failed(const char* what, int error) const {
  return {"DISK_FAILED", ErrnoText(std::string(what) + " " + path_, error)};
}

Status DiskImage::Open(const std::string& path, DiskImage* image, size_t unit_bytes) {
  DiskImage opened;
  opened.path_ = path;
  opened.fd_ = UniqueFd(open(path.c_str(), O_RDWR | O_CLOEXEC | O_NONBLOCK));
  struct stat file {};
  if (!opened.fd_.valid() || fstat(opened.fd_.get(), &file) != 0)
    return opened.Failed("open", errno);
  opened.has_holes_ = S_ISREG(file.st_mode);
  if (!opened.has_holes_ && !S_ISBLK(file.st_mode))
    return {"DISK_FAILED", path + " is neither a file nor a block device"};
  opened.writes_directly_ = opened.has_holes_ && AllowsDirectWrites(opened.fd_.get());
  const off_t bytes = lseek(opened.fd_.get(), 0, SEEK_END);
  if (bytes < 0) return opened.Failed("measure", errno);
  if (bytes == 0 || static_cast<uint64_t>(bytes) % unit_bytes != 0) {
    return {"DISK_FAILED", path + " has " + std::to_string(bytes) + " bytes, no multiple of " +
                               std::to_string(unit_bytes)};
  }
  opened.pages_ = static_cast<size_t>(bytes) / kPageBytes;
  *image = std::move(opened);
  return Ok();
}

Status DiskImage::UsedPages(PageSet* used) const {
  PageSet found(pages_);
  if (!has_holes_) {
    found.SetAll();
  } else if (const int error = FindDataPages(fd_.get(), &found)) {
    return Failed("look for data in", error);
  }
  *used = std::move(found);
  return Ok();
}

size_t DiskImage::NextUsed(size_t page) const {
  const off_t data = lseek(fd_.get(), static_cast<off_t>(page * kPageBytes), SEEK_DATA);
  if (data < 0) return errno == ENXIO ? pages_ : page;
  return std::min(pages_, static_cast<size_t>(data) / kPageBytes);
}

void DiskImage::Forget(size_t page, size_t count) const {
  (void)posix_fadvise(fd_.get(), static_cast<off_t>(page * kPageBytes),
                      static_cast<off_t>(count * kPageBytes), POSIX_FADV_DONTNEED);
}

Status DiskImage::Read(size_t page, std::span<std::byte> into) const {
  FALCON_CHECK(into.size() % kPageBytes == 0 && page + into.size() / kPageBytes <= pages_);
  const int error = ReadOrWriteAll(pread, fd_.get(), page * kPageBytes, into);
  return error == 0 ? Ok() : Failed("read", error);
}

Status DiskImage::Write(size_t page, std::span<const std::byte> from) {
  FALCON_CHECK(from.size() % kPageBytes == 0 && page + from.size() / kPageBytes <= pages_);
  for (size_t at = 0; at < from.size();) {
    const size_t bytes = std::min(kHoleBytes, from.size() - at);
    const auto piece = from.subspan(at, bytes);
    const size_t place = page * kPageBytes + at;
    at += bytes;
    if (bytes == kHoleBytes && IsZero(piece) && MakeHole(place, bytes)) continue;
    if (Status s = WriteBytes(place, piece); !s.ok()) return s;
  }
  return Ok();
}

Status DiskImage::Reserve(PageRun run) {
  if (!has_holes_ ||
      fallocate(fd_.get(), FALLOC_FL_KEEP_SIZE, static_cast<off_t>(run.first * kPageBytes),
                static_cast<off_t>(run.count * kPageBytes)) == 0)
    return Ok();
  return errno == ENOSPC || errno == EDQUOT ? Failed("reserve room in", errno) : Ok();
}

Status DiskImage::Zero(PageRun run) {
  FALCON_CHECK(run.first <= pages_ && run.count <= pages_ - run.first);
  const size_t end = (run.first + run.count) * kPageBytes;
  size_t at = run.first * kPageBytes;
  // A block device takes both modes too, and reads as zeros afterwards.
  for (const int mode : {FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE}) {
    if (fallocate(fd_.get(), mode | FALLOC_FL_KEEP_SIZE, static_cast<off_t>(at),
                  static_cast<off_t>(end - at)) == 0)
      return Ok();
  }
  const std::vector<std::byte> zeros(kHoleBytes);
  for (; at < end; at += zeros.size()) {
    if (Status s = WriteBytes(at, std::span(zeros).first(std::min(zeros.size(), end - at)));
        !s.ok())
      return s;
  }
  return Ok();
}

// Not all file systems can.
bool DiskImage::MakeHole(size_t at, size_t bytes) {
  return has_holes_ && fallocate(fd_.get(), FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                                 static_cast<off_t>(at), static_cast<off_t>(bytes)) == 0;
}

Status DiskImage::WriteBytes(size_t at, std::span<const std::byte> from) {
  const int error = ReadOrWriteAll(pwrite, fd_.get(), at, from);
  return error == 0 ? Ok() : Failed("write", error);
}

Status DiskImage::Force() { return AfterWriteBack(fdatasync(fd_.get())); }

Status DiskImage::BeginWriteBack() {
  return AfterWriteBack(
      sync_file_range(fd_.get(), 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE));
}

Status DiskImage::WriteScattered(std::span<const PageWrite> writes) {
  const bool full = writes.size() == kDirectWritePages;
  if (full && writes_directly_ && WriteDirectly(fd_.get(), writes.first<kDirectWritePages>()))
    return Ok();
  for (const auto& [page, content] : writes) {
    if (Status s = Write(page, {content, kPageBytes}); !s.ok()) return s;
  }
  return full ? BeginWriteBack() : Ok();
}

// The kernel takes what it could not write for written: only the disk itself can tell.
Status DiskImage::AfterWriteBack(int result) {
  if (result == 0) return Ok();
  const int error = errno;
  Forget(0, pages_);
  return Failed("force", error);
}

}  // namespace falcon
