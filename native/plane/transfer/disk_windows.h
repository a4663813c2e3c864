// What both sides of a DiskExchange do with the windows of a disk.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstring>
#include <span>
#include <vector>

#include "os/bytes.h"
#include "os/worker_pool.h"
#include "pages/digest.h"
#include "pages/disk_image.h"
#include "pages/page_set.h"
#include "plane/transfer/disk_exchange.h"
#include "plane/transfer/transfer.h"

namespace falcon {

inline constexpr size_t kSetBytes = kWindowPages / 8;

inline size_t Windows(size_t pages) { return (pages + kWindowPages - 1) / kWindowPages; }

inline PageSet WindowsOf(const PageSet& pages) {
  PageSet windows(Windows(pages.pages()));
  for (PageRun run = pages.NextRun(0, kMaxPages); run.count > 0;) {
    const size_t first = run.first / kWindowPages;
    const size_t end = Windows(run.first + run.count);
    windows.SetRun({first, end - first});
    run = pages.NextRun(end * kWindowPages, kMaxPages);
  }
  return windows;
}

// What of a disk's set is in a window, as pages of the window.
inline PageSet InWindow(const PageSet& pages, size_t window) {
  PageSet found(kWindowPages);
  const size_t first = window * kWindowPages;
  const size_t end = std::min(first + kWindowPages, pages.pages());
  for (PageRun run = pages.NextRun(first, kWindowPages); run.count > 0 && run.first < end;
       run = pages.NextRun(run.first + run.count, kWindowPages))
    found.SetRun({run.first - first, std::min(run.count, end - run.first)});
  return found;
}

inline bool Fits(const PageSet& window, size_t disk_pages, size_t index) {
  const size_t first = index * kWindowPages;
  const size_t room = disk_pages > first ? disk_pages - first : 0;
  return window.Next(std::min(room, kWindowPages)) == kWindowPages;
}

// Scratch space for one call. It outlives the session: a new one costs a thousand page faults while
// the guest is paused.
inline std::vector<std::byte>& WindowBuffer() {
  thread_local std::vector<std::byte> buffer(kWindowPages * kPageBytes);
  return buffer;
}

// Fills the pages of the set in the buffer of a window.
template <typename Disk>
Status ReadPages(const Disk& disk, size_t window, const PageSet& pages,
                 std::vector<std::byte>* buffer) {
  for (PageRun run = pages.NextRun(0, kWindowPages); run.count > 0;
       run = pages.NextRun(run.first + run.count, kWindowPages)) {
    const auto into = std::span(*buffer).subspan(run.first * kPageBytes, run.count * kPageBytes);
    if (Status s = disk.Read(window * kWindowPages + run.first, into); !s.ok()) return s;
  }
  return Ok();
}

// Appends the digests of the set's pages. They are read in pieces that stay in the CPU's cache.
template <typename Disk>
Status DigestPages(const Disk& disk, size_t window, const PageSet& pages, const PageHasher& hasher,
                   std::vector<Digest>* digests) {
  constexpr size_t kPiecePages = 64;
  thread_local std::vector<std::byte> piece(kPiecePages * kPageBytes);
  for (PageRun run = pages.NextRun(0, kPiecePages); run.count > 0;
       run = pages.NextRun(run.first + run.count, kPiecePages)) {
    const auto into = std::span(piece).first(run.count * kPageBytes);
    if (Status s = disk.Read(window * kWindowPages + run.first, into); !s.ok()) return s;
    for (size_t at = 0; at < into.size(); at += kPageBytes)
      digests->push_back(hasher.Page(&into[at]));
  }
  return Ok();
}

// Aside. Calls work(0) to work(windows - 1). `pages`: of all of them.
template <typename Work>
void ForEachWindow(size_t windows, size_t pages, bool in_parallel, const Work& work) {
  // Less does not repay the start of a thread.
  if (!in_parallel || pages < 4 * kWindowPages) {
    for (size_t window = 0; window < windows; ++window) work(window);
    return;
  }
  const WorkerPool pool(WorkerPool::DefaultWorkers(), false);
  // The pool takes the last piece first, and the disk reads ahead in ascending order.
  WorkerPool::ParallelFor(windows, [&](size_t piece) { work(windows - 1 - piece); });
}

inline void AppendItem(std::vector<std::byte>* batch, InboxKind kind, size_t bytes) {
  const DiskItem item{static_cast<uint32_t>(kind), static_cast<uint32_t>(bytes)};
  Append(batch, std::as_bytes(std::span(&item, 1)));
}

// Takes the first item off a batch or its answer. False: it is cut.
inline bool TakeItem(std::span<const std::byte>* batch, InboxKind* kind,
                     std::span<const std::byte>* content) {
  DiskItem item{};
  if (batch->size() < sizeof item) return false;
  std::memcpy(&item, batch->data(), sizeof item);
  if (batch->size() - sizeof item < item.bytes) return false;
  *kind = static_cast<InboxKind>(item.kind);
  *content = batch->subspan(sizeof item, item.bytes);
  *batch = batch->subspan(sizeof item + item.bytes);
  return true;
}

// The parts of a guest's set that are its disks.
inline void UniteDisks(std::vector<PageSet>* disks, const PageSet& guest, size_t first) {
  for (PageSet& disk : *disks) {
    disk.UnitePart(guest, first);
    first += disk.pages();
  }
}

inline std::vector<PageSet> NoPages(const std::vector<DiskPlace>& places) {
  std::vector<PageSet> none;
  none.reserve(places.size());
  for (const DiskPlace& place : places) none.emplace_back(place.bytes / kPageBytes);
  return none;
}

inline Status OpenImages(const std::vector<DiskPlace>& places, std::vector<DiskImage>* images) {
  *images = std::vector<DiskImage>(places.size());
  for (size_t disk = 0; disk < places.size(); ++disk) {
    const DiskPlace& place = places[disk];
    DiskImage& image = (*images)[disk];
    if (Status s = DiskImage::Open(place.path, &image); !s.ok()) return s;
    image.Limit(place.bytes / kPageBytes);
    if (image.pages() * kPageBytes != place.bytes)
      return {"DISK_FAILED", place.path + " is smaller than the guest's disk"};
  }
  return Ok();
}

}  // namespace falcon
