#include "plane/replication/mark_ring.h"

#include <algorithm>

namespace falcon {

void MarkWriter::Add(const Fabric& fabric, PeerId peer, uint64_t since, const OutputMark& mark) {
  const uint64_t number = made_ + 1;
  const size_t place = number % kMarkRecords;
  // What is being sent from there stays as it is, and this mark is lost.
  if (made_ - posted_ >= kMarkRecords - 1 || tickets_[place] > fabric.Completed(peer)) return;
  MarkRecord& record = records_[place];
  record = {number, since, mark, 0};
  record.check = MarkCheck(connection_, record);
  made_ = number;
}

size_t MarkWriter::Post(Fabric* fabric, PeerId peer) {
  size_t posted = 0;
  while (posted_ != made_) {
    const size_t first = (posted_ + 1) % kMarkRecords;
    const size_t count = std::min<size_t>(made_ - posted_, kMarkRecords - first);
    const auto piece = std::as_bytes(std::span(records_).subspan(first, count));
    const RemoteAddress to{to_.region, to_.offset + first * sizeof(MarkRecord)};
    if (!fabric->Write(peer, to, std::span(&piece, 1)).ok()) break;
    std::fill_n(tickets_.begin() + static_cast<ptrdiff_t>(first), count, fabric->Posted(peer));
    posted_ += count;
    posted += count;
  }
  // Before the places run out.
  const size_t ahead = (made_ + kMarkRecords / 2) % kMarkRecords;
  if (posted > 0 && tickets_[ahead] > fabric->Completed(peer)) fabric->RequestCompletion(peer);
  return posted;
}

// The check is written last: whoever has seen the right one finds all before it. A look that
// overlaps the write refuses the one that stood there before.
bool MarkReader::Next(MarkRecord* record) {
  if (!MayHaveNext()) return false;
  const uint64_t check = LoadSharedWord(At(next_) + offsetof(MarkRecord, check));
  AcquireFence();
  CopyFromShared(std::as_writable_bytes(std::span(record, 1)), At(next_));
  if (record->check != MarkCheck(connection_, *record)) {
    refused_ = check;
    return false;
  }
  next_ = record->number + 1;
  refused_ = 0;
  return true;
}

}  // namespace falcon
