#include "plane/port/cut_input.h"

#include <algorithm>

#include "os/check.h"

namespace falcon {

void CutInput::Cut(const MemoryLog& log, Op last, Op given, Op needed) {
  for (Op op = std::max(last, given) + 1; op <= needed; ++op) {
    const auto entry = log.Entry(op);
    const EntryHeader header = ReadEntryHeader(entry);
    // Any other entry is needed only once it is committed.
    FALCON_CHECK(header.kind == EntryKind::kFrame);
    const auto frame = entry.subspan(kEntryHeaderBytes, header.payload_length);
    // An earlier cut may have left frames behind this one.
    const auto later = std::partition_point(frames_.begin(), frames_.end(),
                                            [op](const Kept& kept) { return kept.behind < op; });
    frames_.insert(later, {op - 1, {frame.begin(), frame.end()}});
  }
  for (Kept& kept : frames_) kept.behind = std::min(kept.behind, last);
}

}  // namespace falcon
