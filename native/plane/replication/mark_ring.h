// Marks of outputs (vm/flows/flow_table.h), written by a backup into its primary's memory as they
// are made.
//
// Each place of the ring carries its number and a check of its own, so that several travel in one
// write, and one that is torn is not there yet. The writer waits for nobody: a reader that is more
// than a ring behind has lost what was written over, which delays output and nothing else.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "fabric/fabric.h"
#include "fabric/shared_copy.h"
#include "os/hash.h"
#include "vm/flows/flow_table.h"

namespace falcon {

struct MarkRecord {
  uint64_t number;  // from 1 on, over one connection
  uint64_t since;   // the entry as of which the guest is what it is
  OutputMark mark;
  uint64_t check;  // MarkCheck: of this connection, and whole
};
static_assert(sizeof(MarkRecord) == 48);

// In place of a flow: the guest has been given the log up to the op `place` of the view `hash`.
inline constexpr uint64_t kInputMark = UINT64_MAX;
// The same from a passive backup, which keeps that input for its replay.
inline constexpr uint64_t kKeptInputMark = UINT64_MAX - 1;
// The guest continues after the repair `place`, from the epoch `hash`.
inline constexpr uint64_t kRepairedMark = UINT64_MAX - 2;

[[nodiscard]] inline uint64_t MarkCheck(uint64_t connection, const MarkRecord& record) {
  const auto bytes = std::as_bytes(std::span(&record, 1)).first(offsetof(MarkRecord, check));
  return HashBytes(bytes, connection);
}

inline constexpr size_t kMarkRecords = 1024;
inline constexpr size_t kMarkRingBytes = kMarkRecords * sizeof(MarkRecord);

class MarkWriter {
 public:
  // `to`: the ring in the peer's region.
  void Reset(uint64_t connection, RemoteAddress to) {
    connection_ = connection;
    to_ = to;
    made_ = posted_ = 0;
    records_.resize(kMarkRecords);
    tickets_.fill(0);
  }
  void Add(const Fabric& fabric, PeerId peer, uint64_t since, const OutputMark& mark);
  // Returns how many were posted.
  size_t Post(Fabric* fabric, PeerId peer);
  [[nodiscard]] bool waits() const { return posted_ != made_; }

 private:
  uint64_t connection_ = 0;
  RemoteAddress to_;
  uint64_t made_ = 0, posted_ = 0;
  std::vector<MarkRecord> records_;
  std::array<uint64_t, kMarkRecords> tickets_{};
};

class MarkReader {
 public:
  void Reset(uint64_t connection, std::span<const std::byte> ring) {
    connection_ = connection;
    ring_ = ring;
    next_ = 1;
    refused_ = 0;
  }
  bool Next(MarkRecord* record);
  // What is torn, or was left there by an earlier connection, says yes once.
  [[nodiscard]] bool MayHaveNext() const {
    return !ring_.empty() && LoadSharedWord(At(next_)) >= next_ &&
           LoadSharedWord(At(next_) + offsetof(MarkRecord, check)) != refused_;
  }

 private:
  [[nodiscard]] const std::byte* At(uint64_t number) const {
    return ring_.data() + number % kMarkRecords * sizeof(MarkRecord);
  }

  uint64_t connection_ = 0;
  std::span<const std::byte> ring_;
  uint64_t next_ = 1;
  uint64_t refused_ = 0;  // the check of what stood in the next place and could not be believed
};

}  // namespace falcon
