// An encoded epoch, cut into the records of the stream's ring. Their checksums are computed once
// for all backups.
#pragma once

#include <algorithm>
#include <cstdint>
#include <span>
#include <vector>

#include "plane/stream/epoch.h"
#include "plane/stream/epoch_memory.h"

namespace falcon {

class EpochRecords {
 public:
  // `head`: room for the header, and all else that precedes the pages. `memory` outlives this.
  EpochRecords(EpochMemory* memory, size_t ring_bytes, std::span<const std::byte> head,
               size_t pages);
  ~EpochRecords() { memory_->Free(block_); }
  EpochRecords(const EpochRecords&) = delete;
  EpochRecords& operator=(const EpochRecords&) = delete;

  // Where the next pages are encoded, and how much of it they have taken.
  [[nodiscard]] std::span<std::byte> room() const { return block_.subspan(bytes_); }
  void Append(size_t bytes);
  // Sets the header's size.
  void Finish(EpochHeader header);

  [[nodiscard]] size_t bytes() const { return bytes_; }
  [[nodiscard]] size_t count() const { return checksums_.size(); }
  [[nodiscard]] std::span<const std::byte> record(size_t index) const {
    const size_t at = index * record_bytes_;
    return block_.subspan(at, std::min(record_bytes_, bytes_ - at));
  }
  [[nodiscard]] uint32_t checksum(size_t index) const { return checksums_[index]; }

 private:
  void ChecksumUntil(size_t records);

  EpochMemory* memory_;
  std::span<std::byte> block_;
  size_t bytes_;
  size_t record_bytes_;
  std::vector<uint32_t> checksums_{0};  // the first waits for the header
};

}  // namespace falcon
