// A simulated guest's disk: a real image file, behind a model of the host's page cache. Every
// reader of the file sees a write at once, but a power loss may undo it until it is flushed.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "os/status.h"
#include "os/unique_fd.h"
#include "pages/write_intents.h"
#include "plane/plane_types.h"

namespace falcon::addon {

class SimDisk {
 public:
  // The disk is an array of slots, each of which holds one number.
  static constexpr size_t kSlotBytes = 16;

  // Also tells an open disk its new size.
  void Open(const std::string& path, size_t bytes, const IntentFile& intents, Clock* clock);
  void Close() { *this = {}; }
  [[nodiscard]] size_t pages() const;

  // A slot beyond the end reads as 0 and ignores writes.
  [[nodiscard]] uint32_t Read(size_t slot) const;
  void Write(size_t slot, uint32_t value);
  void Flush() {
    unflushed_.clear();
    flushed_ = true;
  }
  // The same by another process, of which the guest does not learn.
  void Sync() { unflushed_.clear(); }
  // Whether there was a flush since the last call.
  [[nodiscard]] bool flushed() const { return flushed_; }
  bool TakeFlushed() { return std::exchange(flushed_, false); }
  // Undoes a random half of the unflushed writes. Returns how many.
  size_t LosePower(uint64_t seed);
  // The pages written since the last call.
  std::set<size_t> TakeDirty();
  [[nodiscard]] const std::set<size_t>& dirty() const { return dirty_; }
  void ReadPage(size_t page, std::byte* into) const;
  // Of the image as it is now, whoever wrote it. 0 without a disk.
  [[nodiscard]] uint32_t Checksum() const;

 private:
  void Store(size_t slot, uint32_t value);

  std::string path_;
  UniqueFd file_;
  WriteIntents intents_;
  Clock* clock_ = nullptr;
  size_t slots_ = 0;
  std::map<size_t, uint32_t> unflushed_;  // by slot: its value at the last flush
  std::set<size_t> dirty_;
  bool flushed_ = false;
};

// Every page of an image that is not zero, each after its 32-bit number. Errors: DISK_FAILED.
Status ReadSparseImage(const std::string& path, std::vector<std::byte>* pages);

}  // namespace falcon::addon
