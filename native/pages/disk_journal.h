// Writes batches of pages to the guest's disk images, durably.
//
// An atomic batch is appended to a redo journal, and is durable from that fsync on. Its pages then
// go to the images without one. Settling fsyncs the images and invalidates the journal, which then
// begins a new lap. Replaying the journal is harmless until somebody else writes the images, who is
// safe from it after a successful Close. src/adapters/disks/disk-journal.ts replays or removes it.
// Any other batch gets no record, which halves the bytes written.
//
// A record, little-endian (test/golden/disk-journal-laps.hex):
//   u32 magic, u32 CRC32C of all that follows, u32 disks, u32 pages,
//   u64[disks] their sizes in pages, u64[pages] page numbers,
//   u64 ranges, (u64 first page, u64 count)[ranges] that become zero,
//   u64 lap, zeros up to a whole page, the contents of the pages.
// The journal ends before the first record that is invalid, or has another lap than the first.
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

  // The default keeps a guest from writing a page that would pass for a record of a later lap.
  explicit DiskJournal(uint64_t first_lap = RandomLap()) : lap_(first_lap) {}

  // After an error a call is to be repeated with the same arguments, before any other. It writes
  // again all that a failed fsync covered.

  // Replaces any file at `path`. Errors: DISK_FAILED.
  Status Open(const std::string& path, const std::vector<Disk>& disks);
  // The batch is durable when it returns. Errors: DISK_FAILED.
  Status Commit(const DiskBatch& batch);
  // The images alone hold all batches then. Errors: DISK_FAILED.
  Status Settle();
  // Others may write the images then. Errors: DISK_FAILED.
  Status Close();
  // For any thread. It grows with every few MiB, so a slow disk can be told from a hung one.
  [[nodiscard]] uint64_t syncs() const { return syncs_.load(std::memory_order_relaxed); }
  // For any thread: batches that survive a power cut. An atomic one counts from its record on.
  [[nodiscard]] uint64_t durable() const { return durable_.load(std::memory_order_acquire); }

 private:
  // A batch whose pages the images may lose in a power cut.
  struct Record {
    DiskBatch batch;  // without its contents
    size_t contents_at;
  };

  static uint64_t RandomLap();
  Status OpenImages(const std::vector<Disk>& disks);
  Status CreateFile();
  Status CommitAtomically(const DiskBatch& batch);
  Status CommitInPlace(const DiskBatch& batch);
  Status WriteRecord(const DiskBatch& batch);
  Status Apply(const DiskBatch& batch);
  Status ApplyAgain(const Record& record);
  void AddIntents(const DiskBatch& batch);
  Status StoreIntents();
  Status ZeroImages(const DiskBatch& batch);
  Status WriteImages(const DiskBatch& batch);
  Status WriteBackIfDue(Nanoseconds now);
  Status ForceImages();
  Status Write(size_t at, std::span<const std::byte> bytes);
  Status Sync();
  [[nodiscard]] Status Failed(const char* what, int error) const;

  std::string path_;
  UniqueFd fd_;
  std::vector<DiskImage> images_;
  std::vector<WriteIntents> intents_;  // of each image
  std::vector<size_t> unforced_;       // bytes, of each image
  size_t pages_ = 0;
  uint64_t lap_;
  size_t end_ = 0;  // of the lap's last record
  std::vector<Record> records_;
  Nanoseconds written_back_at_ = 0;
  bool recorded_ = false;    // the batch that is being committed has its record
  bool may_replay_ = false;  // a power cut may leave a valid record
  bool failed_ = false;      // the images may lack pages of `records_`, also after an fsync
  std::atomic<uint64_t> syncs_{0};
  std::atomic<uint64_t> durable_{0};
};

}  // namespace falcon
