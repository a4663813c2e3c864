#include "pages/disk_journal.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <numeric>
#include <random>
#include <utility>

#include "os/check.h"
#include "os/crc32c.h"
#include "os/private_file.h"
#include "pages/file_io.h"

namespace falcon {
namespace {

constexpr uint64_t kMagic = 0x334a4c46;  // "FLJ3"
// A lap ends with the record that reaches this size.
constexpr size_t kLapBytes = size_t{16} << 20;
constexpr Nanoseconds kWriteBackInterval = 100 * kMillisecond;
constexpr size_t kWordsInPage = kPageBytes / sizeof(uint64_t);
constexpr size_t kRunPages = 256;
constexpr size_t kDirectRunPages = 15;           // longer runs go through the page cache
constexpr size_t kSyncBytes = size_t{16} << 20;  // between two fsyncs
// The disk works on so many bytes while the next are prepared.
constexpr size_t kWriteBackBytes = size_t{2} << 20;
// Freeing blocks is slow on some file systems, so it counts as progress in such steps.
constexpr size_t kZeroPages = (size_t{64} << 20) / kPageBytes;

// The pages at these positions of the batch, in one piece.
std::span<const std::byte> Gather(const DiskBatch& batch, std::span<const size_t> positions,
                                  std::vector<std::byte>* scratch) {
  const std::span contents(batch.contents);
  const auto is_gap = [](size_t one, size_t next) { return next != one + 1; };
  if (std::ranges::adjacent_find(positions, is_gap) == positions.end())
    return contents.subspan(positions[0] * kPageBytes, positions.size() * kPageBytes);
  scratch->clear();
  for (const size_t position : positions) {
    const auto page = contents.subspan(position * kPageBytes, kPageBytes);
    scratch->insert(scratch->end(), page.begin(), page.end());
  }
  return *scratch;
}

// `order`: positions in the batch, by ascending page. `first`: the number of the image's page 0.
Status WriteRuns(const DiskBatch& batch, std::span<const size_t> order, size_t first,
                 DiskImage* image, size_t* unforced, std::atomic<uint64_t>* syncs) {
  const size_t scattered_run = image->writes_directly() ? kDirectRunPages : 1;
  std::vector<std::byte> gathered;
  std::vector<PageWrite> scattered;
  for (size_t at = 0; at < order.size();) {
    const uint64_t start = batch.pages[order[at]];
    size_t count = 1;
    while (at + count < order.size() && count < kRunPages &&
           batch.pages[order[at + count]] == start + count)
      ++count;
    if (count <= scattered_run && order.size() >= kDirectWritePages) {
      count = 1;
      scattered.push_back({start - first, &batch.contents[order[at] * kPageBytes]});
    } else {
      const auto run = Gather(batch, order.subspan(at, count), &gathered);
      if (Status s = image->Write(start - first, run); !s.ok()) return s;
    }
    at += count;
    *unforced += count * kPageBytes;
    const bool forces = *unforced >= kSyncBytes;
    if (!forces && at < order.size() && scattered.size() < kDirectWritePages) continue;
    if (Status s = image->WriteScattered(scattered); !s.ok()) return s;
    if (Status s = forces ? image->Force() : Ok(); !s.ok()) return s;
    ++*syncs;
    scattered.clear();
    if (forces) *unforced = 0;
  }
  return Ok();
}

}  // namespace

uint64_t DiskJournal::RandomLap() {
  std::random_device source;
  return std::uniform_int_distribution<uint64_t>()(source);
}

Status DiskJournal::Open(const std::string& path, const std::vector<Disk>& disks) {
  FALCON_CHECK(durable() == 0);
  path_ = path;
  images_.clear();
  intents_.clear();
  pages_ = 0;
  if (Status s = OpenImages(disks); !s.ok()) return s;
  unforced_.assign(images_.size(), 0);
  return CreateFile();
}

Status DiskJournal::Commit(const DiskBatch& batch) {
  if (batch.pages.empty() && batch.zeroed.empty()) return Ok();
  FALCON_CHECK(fd_.valid() && batch.contents.size() == batch.pages.size() * kPageBytes);
  const auto is_beyond = [this](uint64_t page) { return page >= pages_; };
  const auto last_of = [](PageRun range) { return range.first + range.count - 1; };
  if (std::ranges::any_of(batch.pages, is_beyond) ||
      std::ranges::any_of(batch.zeroed, is_beyond, last_of))
    return {"DISK_FAILED", "a checkpoint has a page beyond the end of the disks"};
  return batch.atomic ? CommitAtomically(batch) : CommitInPlace(batch);
}

Status DiskJournal::CommitAtomically(const DiskBatch& batch) {
  if (!recorded_) {
    // A full volume may have room for a record at the beginning of the file.
    if (Status s = failed_ ? Settle() : Ok(); !s.ok()) return s;
    may_replay_ = failed_ = true;
    if (Status s = WriteRecord(batch); !s.ok()) return s;
    recorded_ = true;
    ++durable_;
    AddIntents(batch);
    if (Status s = Apply(batch); !s.ok()) return s;
    if (Status s = WriteBackIfDue(batch.began); !s.ok()) return s;
    failed_ = false;
  }
  if (Status s = failed_ || end_ >= kLapBytes ? Settle() : Ok(); !s.ok()) return s;
  recorded_ = false;
  return Ok();
}

// The replay of an older record would undo these writes.
Status DiskJournal::CommitInPlace(const DiskBatch& batch) {
  if (Status s = Settle(); !s.ok()) return s;
  AddIntents(batch);
  if (Status s = StoreIntents(); !s.ok()) return s;
  if (Status s = Apply(batch); !s.ok()) return s;
  if (Status s = ForceImages(); !s.ok()) return s;
  ++durable_;
  return Ok();
}

// The invalidation is durable before the next lap begins. Otherwise a power cut could leave only
// the first records of this one, whose replay would undo the others.
Status DiskJournal::Settle() {
  if (!may_replay_) return Ok();
  if (std::exchange(failed_, true)) {
    for (const Record& record : records_) {
      if (Status s = ApplyAgain(record); !s.ok()) return s;
    }
  }
  if (Status s = ForceImages(); !s.ok()) return s;
  records_.clear();
  // Until now a recovery has found the written regions in the records.
  if (Status s = StoreIntents(); !s.ok()) return s;
  const uint64_t zero = 0;
  if (Status s = Write(0, std::as_bytes(std::span(&zero, 1))); !s.ok()) return s;
  if (Status s = Sync(); !s.ok()) return s;
  may_replay_ = failed_ = false;
  end_ = 0;
  ++lap_;
  return Ok();
}

Status DiskJournal::Close() {
  FALCON_CHECK(!recorded_);
  if (Status s = Settle(); !s.ok()) return s;
  fd_.Reset();
  images_.clear();
  intents_.clear();
  return Ok();
}

Status DiskJournal::OpenImages(const std::vector<Disk>& disks) {
  for (const Disk& disk : disks) {
    DiskImage& image = images_.emplace_back();
    if (Status s = DiskImage::Open(disk.path, &image, kPageBytes); !s.ok()) return s;
    if (image.pages() * kPageBytes < disk.bytes)
      return {"DISK_FAILED", disk.path + " is smaller than the VM's disk"};
    image.Limit(disk.bytes / kPageBytes);
    pages_ += image.pages();
    if (Status s = intents_.emplace_back().Open(disk.intents, disk.bytes); !s.ok()) return s;
  }
  return Ok();
}

Status DiskJournal::CreateFile() {
  if (unlink(path_.c_str()) != 0 && errno != ENOENT) return Failed("remove", errno);
  std::string why;
  fd_ = MakePrivateFile(path_, &why);
  if (!fd_.valid()) return {"DISK_FAILED", why};
  const auto parent = std::filesystem::path(path_).replace_filename(".");
  const UniqueFd directory(open(parent.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!directory.valid() || fsync(directory.get()) != 0)
    return Failed("fsync the directory of", errno);
  return Ok();
}

Status DiskJournal::WriteRecord(const DiskBatch& batch) {
  std::vector<uint64_t> words{0, images_.size() | batch.pages.size() << 32};
  for (const DiskImage& image : images_) words.push_back(image.pages());
  words.insert(words.end(), batch.pages.begin(), batch.pages.end());
  words.push_back(batch.zeroed.size());
  for (const PageRun range : batch.zeroed) words.insert(words.end(), {range.first, range.count});
  words.push_back(lap_);
  // With whole pages, a torn write cannot damage the record before.
  words.resize((words.size() + kWordsInPage - 1) / kWordsInPage * kWordsInPage);
  const auto head = std::as_bytes(std::span(words));
  const uint64_t checksum = Crc32c(batch.contents, Crc32c(head.subspan(sizeof(uint64_t))));
  words[0] = kMagic | checksum << 32;
  if (Status s = Write(end_, head); !s.ok()) return s;
  const size_t contents_at = end_ + head.size();
  for (size_t at = 0; at < batch.contents.size();) {
    const size_t bytes = std::min(kWriteBackBytes, batch.contents.size() - at);
    if (Status s = Write(contents_at + at, std::span(batch.contents).subspan(at, bytes)); !s.ok())
      return s;
    at += bytes;
    if (at == batch.contents.size()) break;
    if (at % kSyncBytes != 0) {
      // The fsync reports any error.
      sync_file_range(fd_.get(), 0, 0, SYNC_FILE_RANGE_WRITE);
    } else if (Status s = Sync(); !s.ok()) {
      return s;
    }
  }
  if (Status s = Sync(); !s.ok()) return s;
  records_.push_back({{batch.pages, {}, batch.zeroed}, contents_at});
  end_ = contents_at + batch.contents.size();
  return Ok();
}

Status DiskJournal::Apply(const DiskBatch& batch) {
  if (Status s = ZeroImages(batch); !s.ok()) return s;
  return WriteImages(batch);
}

Status DiskJournal::ApplyAgain(const Record& record) {
  DiskBatch batch = record.batch;
  batch.contents.resize(batch.pages.size() * kPageBytes);
  const int error = ReadOrWriteAll(pread, fd_.get(), record.contents_at, std::span(batch.contents));
  return error == 0 ? Apply(batch) : Failed("read", error);
}

void DiskJournal::AddIntents(const DiskBatch& batch) {
  size_t first = 0;
  for (size_t disk = 0; disk < images_.size(); ++disk) {
    const size_t end = first + images_[disk].pages();
    const auto add = [&](PageRun run) {
      const size_t from = std::max(run.first, first);
      const size_t until = std::min(run.first + run.count, end);
      if (from < until) intents_[disk].Add({from - first, until - from}, batch.began);
    };
    for (const uint64_t page : batch.pages) add({page, 1});
    for (const PageRun range : batch.zeroed) add(range);
    first = end;
  }
}

Status DiskJournal::StoreIntents() {
  for (WriteIntents& intents : intents_) {
    if (Status s = intents.Store(); !s.ok()) return s;
  }
  return Ok();
}

Status DiskJournal::ZeroImages(const DiskBatch& batch) {
  size_t first = 0;
  for (size_t disk = 0; disk < images_.size(); ++disk) {
    DiskImage& image = images_[disk];
    for (const PageRun range : batch.zeroed) {
      const size_t end = std::min(range.first + range.count, first + image.pages());
      for (size_t page = std::max(range.first, first); page < end; page += kZeroPages) {
        const PageRun step{page - first, std::min(kZeroPages, end - page)};
        if (Status s = image.Zero(step); !s.ok()) return s;
        unforced_[disk] += step.count * kPageBytes;
        ++syncs_;
      }
    }
    first += image.pages();
  }
  return Ok();
}

Status DiskJournal::WriteImages(const DiskBatch& batch) {
  const auto page_at = [&batch](size_t position) { return batch.pages[position]; };
  std::vector<size_t> order(batch.pages.size());
  std::iota(order.begin(), order.end(), size_t{0});
  std::ranges::sort(order, {}, page_at);
  size_t first = 0;
  for (size_t disk = 0; disk < images_.size(); ++disk) {
    DiskImage& image = images_[disk];
    const std::span own(std::ranges::lower_bound(order, first, {}, page_at),
                        std::ranges::lower_bound(order, first + image.pages(), {}, page_at));
    if (Status s = WriteRuns(batch, own, first, &image, &unforced_[disk], &syncs_); !s.ok())
      return s;
    first += image.pages();
  }
  return Ok();
}

// That keeps settling short, and shows a disk that fails or hangs long before the lap ends.
Status DiskJournal::WriteBackIfDue(Nanoseconds now) {
  if (now - written_back_at_ < kWriteBackInterval) return Ok();
  written_back_at_ = now;
  for (size_t disk = 0; disk < images_.size(); ++disk) {
    if (Status s = unforced_[disk] == 0 ? Ok() : images_[disk].BeginWriteBack(); !s.ok()) return s;
  }
  return Ok();
}

Status DiskJournal::ForceImages() {
  for (size_t disk = 0; disk < images_.size(); ++disk) {
    if (unforced_[disk] == 0) continue;
    if (Status s = images_[disk].Force(); !s.ok()) return s;
    unforced_[disk] = 0;
    ++syncs_;
  }
  return Ok();
}

Status DiskJournal::Write(size_t at, std::span<const std::byte> bytes) {
  const int error = ReadOrWriteAll(pwrite, fd_.get(), at, bytes);
  return error == 0 ? Ok() : Failed("write", error);
}

Status DiskJournal::Sync() {
  if (fdatasync(fd_.get()) != 0) return Failed("fsync", errno);
  ++syncs_;
  return Ok();
}

Status DiskJournal::Failed(const char* what, int error) const {
  return {"DISK_FAILED", ErrnoText(std::string(what) + " " + path_, error)};
}

}  // namespace falcon
