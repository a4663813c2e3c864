#include "pages/guest_memory.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

#include "os/check.h"
#include "os/memory_file.h"
#include "os/private_file.h"
#include "os/realtime.h"
#include "os/threads.h"
#include "pages/file_io.h"

namespace falcon {
namespace {

Status Failed(const std::string& what, const std::string& path, int error) {
  return {"GUEST_MEMORY", ErrnoText(what + " " + path, error)};
}

bool IsRightSize(uint64_t ram_bytes) {
  return ram_bytes > 0 && ram_bytes % kPageBytes == 0 && ram_bytes / kPageBytes <= kMaxPages;
}

Status WrongSize(uint64_t ram_bytes) {
  return {"GUEST_MEMORY", std::to_string(ram_bytes) + " bytes are no memory of a guest"};
}

}  // namespace

bool IsZeroPage(const std::byte* page) {
  // Most pages that are not zero say so early; the rest is compared with itself, one word on.
  uint64_t first = 0;
  std::memcpy(&first, page, sizeof first);
  return first == 0 && std::memcmp(page, page + sizeof first, kPageBytes - sizeof first) == 0;
}

bool GuestMemory::IsFile(const std::string& path, uint64_t ram_bytes) const {
  return ok() && path == path_ && ram_bytes == ram().size() && IsFileOf(path, fd_.get());
}

Status GuestMemory::Create(const std::string& path, uint64_t ram_bytes, GuestMemory* memory) {
  if (!IsRightSize(ram_bytes)) return WrongSize(ram_bytes);
  std::string why;
  UniqueFd fd = MakeMemoryFile(path, ram_bytes + kPageBytes, &why);
  if (!fd.valid()) return {"GUEST_MEMORY", why};
  Status status = Ok();
  if (ftruncate(fd.get(), static_cast<off_t>(ram_bytes + kPageBytes)) != 0)
    status = Failed("resize", path, errno);
  GuestMemory made;
  if (status.ok()) status = made.Map(std::move(fd), path, ram_bytes);
  if (!status.ok()) {
    unlink(path.c_str());
    return status;
  }
  *memory = std::move(made);
  return status;
}

Status GuestMemory::Open(const std::string& path, uint64_t ram_bytes, GuestMemory* memory) {
  if (!IsRightSize(ram_bytes)) return WrongSize(ram_bytes);
  std::string why;
  UniqueFd fd = OpenPrivateFile(path, S_IFREG, &why);
  if (!fd.valid()) return {"GUEST_MEMORY", why};
  struct stat file {};
  if (fstat(fd.get(), &file) != 0) return Failed("stat", path, errno);
  const auto size = static_cast<uint64_t>(file.st_size);
  if (size != ram_bytes && size != ram_bytes + kPageBytes) {
    return {"GUEST_MEMORY", path + " has " + std::to_string(size) +
                                " bytes, not those of a guest of " + std::to_string(ram_bytes)};
  }
  if (ftruncate(fd.get(), static_cast<off_t>(ram_bytes + kPageBytes)) != 0)
    return Failed("resize", path, errno);
  GuestMemory opened;
  Status status = opened.Map(std::move(fd), path, ram_bytes);
  if (status.ok()) *memory = std::move(opened);
  return status;
}

// Never with MAP_POPULATE, and no child shares it: falcond starts QEMU, which has a mapping of its
// own.
Status GuestMemory::Map(UniqueFd fd, const std::string& path, uint64_t ram_bytes) {
  const size_t bytes = ram_bytes + kPageBytes;
  if (!memory_.Map(bytes, MAP_SHARED, fd.get())) return Failed("map", path, errno);
  fd_ = std::move(fd);
  path_ = path;
  if (madvise(memory_.data(), bytes, MADV_DONTFORK) != 0)
    return Failed("keep from children", path, errno);
  return Ok();
}

Status GuestMemory::ResidentPages(PageSet* resident) const {
  if (!ok()) return {"GUEST_MEMORY", "the memory is closed"};
  PageSet found(pages());
  if (const int error = FindDataPages(fd_.get(), &found))
    return Failed("look for data in", path_, error);
  *resident = std::move(found);
  return Ok();
}

Status GuestMemory::HasRoom() const {
  FALCON_CHECK(ok());
  struct stat file {};
  if (fstat(fd_.get(), &file) != 0) return Failed("look for room for", path_, errno);
  const uint64_t taken = static_cast<uint64_t>(file.st_blocks) * 512;
  const uint64_t needed = ram().size() - std::min<uint64_t>(taken, ram().size());
  const uint64_t free = RoomOf(fd_.get());
  if (free >= needed) return Ok();
  return {"GUEST_MEMORY", path_ + " may need " + std::to_string(needed) + " bytes more, " +
                              std::to_string(free) + " are free"};
}

Status GuestMemory::Reserve(const PageSet& pages, const std::function<bool()>& wanted) const {
  FALCON_CHECK(ok() && pages.pages() == this->pages());
  constexpr size_t kPagesAtOnce = 4096;
  const auto reserve = [this](size_t first, size_t count) {
    return posix_fallocate(fd_.get(), static_cast<off_t>(first * kPageBytes),
                           static_cast<off_t>(count * kPageBytes));
  };
  Rests rests(kPagesAtOnce);
  // A memfd never refuses: the host would run out of memory instead.
  int error = RoomOf(fd_.get()) < pages.Count() * kPageBytes ? ENOSPC : reserve(this->pages(), 1);
  for (PageRun run = pages.NextRun(0, kPagesAtOnce); run.count > 0 && error == 0;
       run = pages.NextRun(run.first + run.count, kPagesAtOnce)) {
    error = reserve(run.first, run.count);
    if (rests.Did(run.count) && !wanted()) break;
  }
  return error == 0 ? Ok() : Failed("take room in", path_, error);
}

void GuestMemory::FillHoles(const PageSet& holes, const std::function<bool()>& wanted,
                            const std::atomic<bool>* hurries) const {
  FALCON_CHECK(ok() && holes.pages() == pages());
  constexpr size_t kPagesAtOnce = 256;
  const PriorityCeiling holds_mmap_lock;
  Rests rests(kPagesAtOnce);
  for (PageRun run = holes.NextRun(0, kPagesAtOnce); run.count > 0;
       run = holes.NextRun(run.first + run.count, kPagesAtOnce)) {
    // Before Linux 5.14 there is no such advice.
    if (madvise(&ram()[run.first * kPageBytes], run.count * kPageBytes, MADV_POPULATE_WRITE) != 0)
      return;
    const bool hurried = hurries != nullptr && hurries->load(std::memory_order_relaxed);
    // The next rest is as long as the work from here on.
    if (hurried) rests = Rests(kPagesAtOnce);
    if ((hurried || rests.Did(run.count)) && !wanted()) return;
  }
}

}  // namespace falcon
