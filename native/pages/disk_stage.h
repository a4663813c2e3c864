// The pages of a disk that becomes a copy of another's: written in place, or into a file beside the
// image until all of them are there, so that whoever gives the copy up half-way has changed
// nothing.
//
// The file is sparse, and lies where the image lies: only what differs takes room. Calls wait for
// the disk.
#pragma once

#include <cstddef>
#include <span>
#include <string>

#include "os/status.h"
#include "os/unique_fd.h"
#include "pages/disk_image.h"
#include "pages/disk_journal.h"
#include "pages/page_set.h"

namespace falcon {

class DiskStage {
 public:
  DiskStage() = default;
  ~DiskStage();
  DiskStage(const DiskStage&) = delete;
  DiskStage& operator=(const DiskStage&) = delete;

  // `beside`: the file; empty: in place. The image outlives the stage. Errors: DISK_FAILED.
  Status Open(DiskImage* image, const std::string& beside);
  [[nodiscard]] size_t pages() const { return image_->pages(); }
  // As with DiskImage.
  void Forget(size_t page, size_t count) const { image_->Forget(page, count); }
  // What a page is to be, as far as that is known. Errors: DISK_FAILED.
  Status Read(size_t page, std::span<std::byte> into) const;
  // Errors: DISK_FAILED (also: there is no room).
  Status Write(size_t page, std::span<const std::byte> from);
  // What was written survives a loss of power. Errors: DISK_FAILED.
  Status Force() { return stages_ ? beside_.Force() : image_->Force(); }
  // Whether the image is untouched, and how many pages wait beside it.
  [[nodiscard]] bool stages() const { return stages_; }
  [[nodiscard]] size_t staged_pages() const { return staged_.Count(); }
  // Appends those pages. `first`: the batch's number for page 0. Errors: DISK_FAILED.
  Status AppendTo(DiskBatch* batch, size_t first) const;
  // Puts everything in place, and forces it. Errors: DISK_FAILED; the image is a mixture then.
  Status Apply();

 private:
  DiskImage* image_ = nullptr;
  // Where pages are kept that are not in place. It has a size, and no path any more.
  DiskImage beside_;
  bool stages_ = false;
  bool written_ = false;  // in place, and not forced
  PageSet staged_;
};

}  // namespace falcon
