#include "pages/disk_stage.h"

#include <unistd.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "os/check.h"
#include "os/private_file.h"

namespace falcon {
namespace {

constexpr size_t kPagesAtOnce = 64;

}  // namespace

DiskStage::~DiskStage() {
  if (stages_) unlink(beside_.path().c_str());
}

Status DiskStage::Open(DiskImage* image, const std::string& beside) {
  FALCON_CHECK(image_ == nullptr);
  image_ = image;
  staged_ = PageSet(image->pages());
  if (beside.empty()) return Ok();
  unlink(beside.c_str());
  std::string why;
  {
    const UniqueFd fd = MakePrivateFile(beside, &why);
    if (!fd.valid()) return {"DISK_FAILED", why};
    if (ftruncate(fd.get(), static_cast<off_t>(image->pages() * kPageBytes)) != 0) {
      const Status failed{"DISK_FAILED", ErrnoText("resize " + beside, errno)};
      unlink(beside.c_str());
      return failed;
    }
  }
  const Status status = DiskImage::Open(beside, &beside_);
  stages_ = status.ok();
  if (!stages_) unlink(beside.c_str());
  return status;
}

Status DiskStage::Read(size_t page, std::span<std::byte> into) const {
  while (!into.empty()) {
    const size_t wanted = into.size() / kPageBytes;
    const PageRun staged = staged_.NextRun(page, wanted);
    const bool is_staged = staged.count > 0 && staged.first == page;
    const size_t unstaged = staged.count > 0 ? std::min(wanted, staged.first - page) : wanted;
    const size_t count = is_staged ? staged.count : unstaged;
    const DiskImage& from = is_staged ? beside_ : *image_;
    if (Status s = from.Read(page, into.first(count * kPageBytes)); !s.ok()) return s;
    page += count;
    into = into.subspan(count * kPageBytes);
  }
  return Ok();
}

Status DiskStage::Write(size_t page, std::span<const std::byte> from) {
  if (!stages_) {
    written_ = true;
    return image_->Write(page, from);
  }
  const PageRun run{page, from.size() / kPageBytes};
  Status status = beside_.Write(page, from);
  // A full volume has to show now, while the image and the guest are still intact.
  if (status.ok()) status = image_->Reserve(run);
  if (status.ok()) staged_.SetRun(run);
  return status;
}

Status DiskStage::AppendTo(DiskBatch* batch, size_t first) const {
  for (PageRun run = staged_.NextRun(0, kPagesAtOnce); run.count > 0;
       run = staged_.NextRun(run.first + run.count, kPagesAtOnce)) {
    for (size_t page = run.first; page < run.first + run.count; ++page)
      batch->pages.push_back(first + page);
    batch->contents.resize(batch->pages.size() * kPageBytes);
    const auto into = std::span(batch->contents).last(run.count * kPageBytes);
    if (Status s = beside_.Read(run.first, into); !s.ok()) return s;
  }
  return Ok();
}

Status DiskStage::Apply() {
  std::vector<std::byte> buffer;
  size_t next = 0;
  for (PageRun run = staged_.NextRun(next, kPagesAtOnce); run.count > 0;
       run = staged_.NextRun(next, kPagesAtOnce)) {
    buffer.resize(run.count * kPageBytes);
    if (Status s = beside_.Read(run.first, buffer); !s.ok()) return s;
    if (Status s = image_->Write(run.first, buffer); !s.ok()) return s;
    written_ = true;
    next = run.first + run.count;
  }
  if (!std::exchange(written_, false)) return Ok();
  return image_->Force();
}

}  // namespace falcon
