#include "plane/stream/epoch_records.h"

#include <cstring>

#include "log/record_ring.h"
#include "os/crc32c.h"
#include "os/worker_pool.h"

namespace falcon {

// A backup may leave a quarter of its ring unreported, so half a ring always finds room.
EpochRecords::EpochRecords(EpochMemory* memory, size_t ring_bytes, std::span<const std::byte> head,
                           size_t pages)
    : memory_(memory),
      block_(memory->Allocate(head.size() + pages * PageEncoder::kPageBytesMax)),
      bytes_(head.size()),
      record_bytes_(std::min(Fabric::kPlainWriteBytes, ring_bytes / 2) - kRecordHeaderBytes) {
  std::memcpy(block_.data(), head.data(), head.size());
}

void EpochRecords::Append(size_t bytes) {
  bytes_ += bytes;
  ChecksumUntil(bytes_ / record_bytes_);
}

void EpochRecords::Finish(EpochHeader header) {
  // The backlog is bounded by size, so it must not hold much more than that.
  block_ = memory_->Shrink(block_, bytes_);
  header.bytes = bytes_;
  std::memcpy(block_.data(), &header, sizeof header);
  checksums_[0] = Crc32c(record(0));
  ChecksumUntil((bytes_ + record_bytes_ - 1) / record_bytes_);
}

void EpochRecords::ChecksumUntil(size_t records) {
  const size_t first = count();
  if (records <= first) return;
  checksums_.resize(records);
  WorkerPool::ForEach(records - first, (records - first) * record_bytes_, [&](size_t index) {
    checksums_[first + index] = Crc32c(record(first + index));
  });
}

}  // namespace falcon
