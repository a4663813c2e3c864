// Log entries from an input, with the checksums that a writer would have given them.
#pragma once

#include <map>

#include "fuzz/target.h"
#include "log/entry.h"

namespace falcon::fuzz {

class EntrySealer {
 public:
  void Follow(Op op, uint32_t checksum) { checksums_[op] = checksum; }

  // Chains each entry to the last one with the op before. Returns the last one's checksum.
  uint32_t Seal(std::span<std::byte> entries) {
    uint32_t last = 0;
    while (entries.size() >= kEntryHeaderBytes) {
      EntryHeader header = ReadEntryHeader(entries);
      const size_t bytes = EntryBytes(header.payload_length);
      if (bytes > entries.size()) break;
      if (const auto before = checksums_.find(header.op - 1); before != checksums_.end())
        header.previous = before->second;
      std::memcpy(entries.data(), &header, sizeof header);
      last = header.checksum = EntryChecksum(entries, header.payload_length);
      std::memcpy(entries.data(), &header, sizeof header);
      Follow(header.op, last);
      entries = entries.subspan(bytes);
    }
    return last;
  }

 private:
  std::map<Op, uint32_t> checksums_;
};

// Appends an entry that still has to be chained.
inline void AppendEntry(Bytes* entries, View view, Op op, EntryKind kind,
                        std::span<const std::byte> payload) {
  const size_t at = entries->size();
  entries->resize(at + EntryBytes(payload.size()));
  WriteEntry(std::span(*entries).subspan(at), view, op, op - 1, kind, 0, payload);
}

}  // namespace falcon::fuzz
