// Writes batches of pages to the guest's disk images, durably.
//
// An atomic batch goes to a redo record first, and then to the images. Replaying the record is
// harmless until somebody else writes the images, who is safe from it after a successful Close. A
// failed call may leave it valid. src/adapters/disks/disk-journal.ts replays or removes it. Any
// other batch gets no record, which halves the bytes written.
//
// The record, little-endian (test/golden/disk-journal.hex):
//   u32 magic, u32 CRC32C of all that follows, u32 disks, u32 pages,
//   u64[disks] their sizes in pages, u64[pages] page numbers, the contents of the pages.
// A batch with zero ranges has the magic FLJ2, and behind its page numbers:
//   u64 ranges, (u64 first page, u64 count)[ranges].
// The file of the UEFI variables counts as one more disk, behind the VM's.
//
// Calls wait for the disk: not for the reactor thread.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "os/status.h"
#include "os/unique_fd.h"
#include "pages/disk_image.h"
#include "pages/write_intents.h"

namespace falcon {

struct DiskBatch {
  // Numbered through all disks in their order. Unsorted, none twice.
  std::vector<uint64_t> pages;
  std::vector<std::byte> contents;
  std::vector<PageRun> zeroed;  // before the pages are written
  bool atomic = true;           // false: a power cut may leave any part of it
  Nanoseconds began = 0;        // when it was handed over to be written
};

class DiskJournal {
 public:
  struct Disk {
    std::string path;
    size_t bytes;
    IntentFile intents{};
  };

  // After an error a call is to be repeated with the same arguments, before any other. It writes
  // again all that a failed fsync covered.

  // Replaces any file at `path`. Errors: DISK_FAILED.
  Status Open(const std::string& path, const std::vector<Disk>& disks);
  // The batch is durable when it returns. Errors: DISK_FAILED.
  Status Commit(const DiskBatch& batch);
  // Others may write the images then. Errors: DISK_FAILED.
  Status Close();
  // For any thread. It grows with every few MiB, so a slow disk can be told from a hung one.
  [[nodiscard]] uint64_t syncs() const { return syncs_.load(std::memory_order_relaxed); }
  // For any thread: batches that survive a power cut. An atomic one counts from its record on.
  [[nodiscard]] uint64_t durable() const { return durable_.load(std::memory_order_acquire); }

 private:
  Status OpenImages(const std::vector<Disk>& disks);
  Status CreateFile();
  Status CommitAtomically(const DiskBatch& batch);
  Status CommitInPlace(const DiskBatch& batch);
  Status WriteRecord(const DiskBatch& batch);
  Status Apply(const DiskBatch& batch);
  Status StoreIntents(const DiskBatch& batch);
  Status ZeroImages(const DiskBatch& batch);
  Status WriteImages(const DiskBatch& batch);
  Status InvalidateRecord();
  Status PreventReplay();
  Status Write(size_t at, std::span<const std::byte> bytes);
  Status Sync();
  [[nodiscard]] Status Failed(const char* what, int error) const;

  std::string path_;
  UniqueFd fd_;
  std::vector<DiskImage> images_;
  std::vector<WriteIntents> intents_;  // of each image
  size_t pages_ = 0;
  bool recorded_ = false;    // the record is durable, and the images may be torn
  bool may_replay_ = false;  // a power cut may leave a valid record
  std::atomic<uint64_t> syncs_{0};
  std::atomic<uint64_t> durable_{0};
};

}  // namespace falcon
