#include "plane/repair/guest_pages.h"

#include <algorithm>
#include <utility>

#include "os/bytes.h"
#include "plane/repair/repair_pace.h"
#include "plane/transfer/disk_windows.h"

namespace falcon {

GuestPages::GuestPages(const TransferOptions& session, std::shared_ptr<GuestMemory> memory,
                       const PageSet& pages, bool runs, Aside* aside)
    : memory_(std::move(memory)) {
  for (size_t page = pages.Next(0); page < pages.pages(); page = pages.Next(page + 1))
    numbers_.push_back(page);
  const auto first_of_disks = std::ranges::lower_bound(numbers_, memory_->pages());
  of_memory_ = static_cast<size_t>(first_of_disks - numbers_.begin());
  to_copy_ = runs ? of_memory_ : 0;
  copied_.reserve(to_copy_ * kPageBytes);
  if (first_of_disks == numbers_.end()) return;
  disks_ = std::make_shared<DiskWork>();
  disks_->places = session.disks;
  for (const uint64_t page : std::span(numbers_).subspan(of_memory_))
    disks_->pages.push_back(page - memory_->pages());
  reading_ = aside->Do([work = disks_] { work->status = work->Read(); });
}

Status GuestPages::DiskWork::Read() {
  std::vector<DiskImage> images;
  if (Status s = OpenImages(places, &images); !s.ok()) return s;
  contents.resize(pages.size() * kPageBytes);
  size_t at = 0;
  size_t first = 0;
  for (const DiskImage& image : images) {
    const size_t end = first + image.pages();
    while (at < pages.size() && pages[at] < end) {
      size_t count = 1;
      while (at + count < pages.size() && pages[at + count] == pages[at] + count &&
             pages[at + count] < end)
        ++count;
      const auto into = std::span(contents).subspan(at * kPageBytes, count * kPageBytes);
      if (Status s = image.Read(pages[at] - first, into); !s.ok()) return s;
      at += count;
    }
    first = end;
  }
  return Ok();
}

Status GuestPages::Step(int* done) {
  const size_t from = copied_.size() / kPageBytes;
  const size_t until = std::min(from + kRepairPagesPerStep, to_copy_);
  for (size_t at = from; at < until; ++at)
    Append(&copied_, memory_->ram().subspan(numbers_[at] * kPageBytes, kPageBytes));
  if (until > from) ++*done;
  if (until < to_copy_ || (disks_ != nullptr && !reading_.done())) return Ok();
  if (disks_ != nullptr && !disks_->status.ok()) return disks_->status;
  ready_ = true;
  return Ok();
}

const std::byte* GuestPages::At(size_t index) const {
  if (index >= of_memory_) return &disks_->contents[(index - of_memory_) * kPageBytes];
  if (to_copy_ != 0) return &copied_[index * kPageBytes];
  return &memory_->ram()[numbers_[index] * kPageBytes];
}

}  // namespace falcon
