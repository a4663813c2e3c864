#include "log/spare_segment.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>
#include <vector>

#include "log/storage_io.h"
#include "os/check.h"
#include "os/threads.h"

namespace falcon {
namespace {

constexpr size_t kZeroWriteBytes = size_t{64} << 10;
// The writer may be a realtime thread, and must not keep the reactor from its heartbeats.
constexpr size_t kRestEveryBytes = size_t{2} << 20;

}  // namespace

SpareSegment::SpareSegment(Storage& storage, const WalOptions& options)
    : storage_(storage),
      directory_(options.directory),
      path_(options.directory + "/spare"),
      segment_bytes_(options.segment_bytes) {}

bool SpareSegment::Exists() const {
  const Storage::Handle handle = storage_.Open(path_, false);
  if (handle >= 0) storage_.Close(handle);
  return handle != -ENOENT;
}

// A second fsync of the directory would prove nothing without a second change to it.
Status SpareSegment::UndoInstall() {
  if (unconfirmed_path_.empty()) return Ok();
  const int renamed = storage_.Rename(unconfirmed_path_, path_);
  if (renamed < 0) return WriteError("rename", unconfirmed_path_, -renamed);
  unconfirmed_path_.clear();
  return Ok();
}

Status SpareSegment::Open(bool create, std::shared_ptr<Segment>* file) {
  const Storage::Handle handle = storage_.Open(path_, create);
  if (handle < 0) return WriteError("open", path_, -handle);
  auto opened = std::make_shared<Segment>(storage_, handle, path_);
  const int64_t size = storage_.Size(handle);
  if (size < 0) return WriteError("measure", path_, static_cast<int>(-size));
  // An old segment may have been made with another size.
  opened->bytes = std::max(static_cast<uint64_t>(size), segment_bytes_);
  if (static_cast<uint64_t>(size) < segment_bytes_) {
    if (const int result = storage_.Preallocate(handle, segment_bytes_); result < 0) {
      // It keeps what it got, which the VM's disks may need.
      (void)storage_.Remove(path_);
      return WriteError("preallocate", path_, -result);
    }
  }
  *file = std::move(opened);
  return Ok();
}

Status SpareSegment::Allocate() {
  const int removed = storage_.Remove(path_);
  if (removed < 0 && removed != -ENOENT) return WriteError("remove", path_, -removed);
  return Open(true, &file_);
}

// FALLOC_FL_ZERO_RANGE would be faster, but XFS frees the blocks first and may not get them back.
Status SpareSegment::Zero() {
  // Under its former name, a power cut would leave a damaged segment.
  const int forced = storage_.ForceDirectory(directory_);
  if (forced < 0) return WriteError("force", directory_, -forced);
  std::shared_ptr<Segment> file;
  if (Status status = Open(false, &file); !status.ok()) return status;
  const std::vector<std::byte> zeros(kZeroWriteBytes);
  Rests rests(kRestEveryBytes);
  for (uint64_t at = 0; at < file->bytes; at += zeros.size()) {
    const auto piece = std::span(zeros).first(std::min<uint64_t>(zeros.size(), file->bytes - at));
    const int written = WriteFully(storage_, file->handle, piece, at);
    if (written < 0) return WriteError("write", path_, -written);
    rests.Did(piece.size());
  }
  file_ = std::move(file);
  return Ok();
}

Status SpareSegment::Install(const SegmentHeader& header, bool force,
                             std::shared_ptr<Segment>* segment) {
  FALCON_CHECK(ready() && unconfirmed_path_.empty());
  // After a failure the zeros may be in the page cache only, so the file is prepared again.
  std::shared_ptr<Segment> file = std::exchange(file_, nullptr);
  std::vector<std::byte> block(kSegmentHeaderBytes);
  std::memcpy(block.data(), &header, sizeof header);
  int result = WriteFully(storage_, file->handle, block, 0);
  if (result < 0) return WriteError("write", path_, -result);
  result = force ? storage_.Force(file->handle) : 0;
  if (result < 0) return WriteError("force", path_, -result);
  file->path = directory_ + "/" + SegmentName(header.first_batch);
  result = storage_.Rename(path_, file->path);
  if (result < 0) return WriteError("rename", path_, -result);
  result = force ? storage_.ForceDirectory(directory_) : 0;
  if (result < 0) {
    unconfirmed_path_ = file->path;
    return WriteError("force", directory_, -result);
  }
  file->number = header.first_batch;
  file->readable = true;
  file->in_log = true;
  file->header = header;
  *segment = std::move(file);
  return Ok();
}

}  // namespace falcon
