#include "fabric/tcp_receiver.h"

#include <algorithm>
#include <utility>

#include "fabric/shared_copy.h"
#include "fabric/tcp_socket.h"

namespace falcon {
namespace {

constexpr int kReceivesPerServe = 6;
constexpr int kSendsPerServe = 16;
constexpr int kTurnsPerServe = 128;  // more than two records full of reads take

}  // namespace

void TcpReceiver::Start(TcpStream stream) {
  *this = TcpReceiver();
  stream_ = std::move(stream);
}

bool TcpReceiver::Serve(const TcpReach& reach, int* done) {
  // Reads that wait in the input, for earlier ones to be answered, are announced by no event.
  for (int turn = 0; turn < kTurnsPerServe; ++turn) {
    if (!Receive(reach, done)) return false;
    left_ = !wants_input();
    if (!Answer(reach, done)) return false;
    if (!left_ || !wants_input()) break;
  }
  return true;
}

// Records that have come are used up before more is taken: what stays here is announced by no
// event. Only reads stay, while there are too many answers to give.
bool TcpReceiver::Receive(const TcpReach& reach, int* done) {
  for (int received = 0;; ++received) {
    while (true) {
      if (!Apply(reach, done)) return false;
      if (!wants_input()) return true;
      const TcpStream::Next next = stream_.Open();
      if (next == TcpStream::Next::kForged) return false;
      if (next == TcpStream::Next::kNone) break;
    }
    if (received == kReceivesPerServe || (received > 0 && !stream_.has_more())) return true;
    const TcpMoved moved = stream_.Receive();
    if (moved != TcpMoved::kSome) return moved == TcpMoved::kLater;
    ++*done;
  }
}

// Uses up the record, unless there are too many answers to give.
bool TcpReceiver::Apply(const TcpReach& reach, int* done) {
  while (!stream_.record().empty()) {
    if (!writing_) {
      if (!wants_input()) return true;
      if (!TakeHeader(reach, done)) return false;
    } else if (!reach.Has(write_) || !TakePayload(reach.regions[write_.region])) {
      return false;  // concealed since it began, or cut in the middle of a word
    }
  }
  return true;
}

bool TcpReceiver::TakeHeader(const TcpReach& reach, int* done) {
  TcpFrame frame;
  if (stream_.record().size() < sizeof frame) return false;
  std::memcpy(&frame, stream_.record().data(), sizeof frame);
  stream_.Use(sizeof frame);
  if (!IsSound(frame, ++frames_)) return false;
  if (!reach.Has(frame)) return false;
  std::array<uint64_t, kMaxRegions> sizes{};
  for (RegionId region = 0; region < kMaxRegions; ++region)
    sizes[region] = reach.regions[region].size();
  if (!IsWithin(sizes, {frame.region, frame.offset}, frame.length)) return false;
  ++*done;
  if (frame.kind == TcpKind::kRead) {
    answer_queue_[(answer_head_ + answers_++) % kMaxAnswers] = frame;
    return true;
  }
  if (frame.kind != TcpKind::kWrite) return false;
  write_ = frame;
  write_at_ = 0;
  writing_ = frame.length > 0;
  return true;
}

bool TcpReceiver::TakePayload(std::span<std::byte> region) {
  const uint64_t at = write_.offset + write_at_;
  const size_t left = write_.length - write_at_;
  const size_t count = WholeWords(at, left, stream_.record().size());
  if (count < left && count < stream_.record().size()) return false;
  const std::span<const std::byte> pieces[] = {stream_.record().first(count)};
  CopyIntoShared(region.data() + at, pieces);
  stream_.Use(count);
  write_at_ += count;
  writing_ = write_at_ < write_.length;
  return true;
}

bool TcpReceiver::Answer(const TcpReach& reach, int* done) {
  for (int i = 0; i < kSendsPerServe; ++i) {
    if (stream_.flushed() && !FillOutput(reach)) return false;
    if (stream_.flushed()) return true;
    const TcpMoved moved = stream_.Flush();
    if (moved != TcpMoved::kSome) return moved == TcpMoved::kLater;
    ++*done;
  }
  return true;
}

// False: what is to be read was concealed meanwhile.
bool TcpReceiver::FillOutput(const TcpReach& reach) {
  if (answers_ == 0) return true;
  const std::span<std::byte> room = stream_.Room();
  size_t used = 0;
  while (answers_ > 0) {
    const TcpFrame& read = answer_queue_[answer_head_ % kMaxAnswers];
    if (!reach.Has(read)) return false;
    if (!answer_begun_) {
      const TcpFrame frame = MakeTcpFrame(TcpKind::kAnswer, {read.region, read.offset}, read.length,
                                          read.sequence, read.exposure);
      if (room.size() - used < sizeof frame) break;
      std::memcpy(room.data() + used, &frame, sizeof frame);
      used += sizeof frame;
      answer_begun_ = true;
      answer_at_ = 0;
    }
    const uint64_t at = read.offset + answer_at_;
    const size_t count = WholeWords(at, read.length - answer_at_, room.size() - used);
    CopyFromShared(room.subspan(used, count), reach.regions[read.region].data() + at);
    used += count;
    answer_at_ += count;
    if (answer_at_ < read.length) break;
    answer_begun_ = false;
    ++answer_head_;
    --answers_;
  }
  stream_.Seal(used);
  return true;
}

}  // namespace falcon
