#include "fabric/tcp_sender.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "fabric/tcp_socket.h"
#include "os/check.h"

namespace falcon {
namespace {

constexpr int kSendsPerFlush = 4;     // the rest waits for the next Poll
constexpr int kReceivesPerPoll = 24;  // likewise

// Places `bytes` of the concatenation of `pieces`, from `from` on, at the offset `to`.
void Gather(std::span<const std::span<const std::byte>> pieces, size_t from, size_t bytes,
            TcpStream* stream, size_t to) {
  for (const std::span<const std::byte> piece : pieces) {
    const size_t skipped = std::min(from, piece.size());
    const size_t count = std::min(piece.size() - skipped, bytes);
    if (count > 0) stream->Place(to, piece.subspan(skipped, count));
    from -= skipped;
    bytes -= count;
    to += count;
  }
}

}  // namespace

void TcpSender::Start(UniqueFd fd, const TcpHello& hello, const TcpToken& token,
                      size_t queue_operations) {
  FALCON_CHECK(queue_operations > 0);
  operations_.resize(queue_operations);
  stream_.Start(std::move(fd));
  hello_ = hello;
  token_ = token;
  phase_ = Phase::kDialling;
  blocked_ = true;
  hello_sent_ = sent_part_ = answer_left_ = challenge_bytes_ = 0;
  posted_ = sent_ = completed_ = answering_ = 0;
}

void TcpSender::Close() {
  stream_.Close();
  phase_ = Phase::kClosed;
  blocked_ = false;
}

TcpSender::Operation& TcpSender::Post(TcpFrame frame) {
  FALCON_CHECK(phase_ != Phase::kClosed && !full());
  Operation& operation = At(posted_++);
  operation = {};
  operation.frame = frame;
  operation.wire_bytes = sizeof frame;
  return operation;
}

void TcpSender::PostWrite(RemoteAddress to, uint16_t exposure,
                          std::span<const std::span<const std::byte>> pieces, size_t bytes) {
  FALCON_CHECK(pieces.size() <= Fabric::kMaxPieces);
  Operation& operation = Post(MakeTcpFrame(TcpKind::kWrite, to, bytes, posted_ + 1, exposure));
  std::copy(pieces.begin(), pieces.end(), operation.pieces.begin());
  operation.wire_bytes += bytes;
}

void TcpSender::PostRead(RemoteAddress from, uint16_t exposure, std::span<std::byte> into) {
  Operation& operation =
      Post(MakeTcpFrame(TcpKind::kRead, from, into.size(), posted_ + 1, exposure));
  operation.into = into;
  operation.is_read = true;
}

bool TcpSender::Flush(int* done) {
  if (blocked_ || phase_ == Phase::kClosed) return true;
  if (phase_ == Phase::kDialling) {
    if (TcpError(stream_.fd()) != 0) return false;
    phase_ = Phase::kGreeting;
    ++*done;
  }
  if (phase_ == Phase::kGreeting) return SendHello();
  return SendRecords(done);
}

bool TcpSender::SendHello() {
  while (hello_sent_ < sizeof hello_) {
    size_t sent = 0;
    const auto rest = std::as_bytes(std::span(&hello_, 1)).subspan(hello_sent_);
    const TcpMoved moved = SendTcp(stream_.fd(), rest, &sent);
    if (moved == TcpMoved::kEnded) return false;
    blocked_ = moved == TcpMoved::kLater;
    if (blocked_) return true;
    hello_sent_ += sent;
  }
  return true;
}

bool TcpSender::SendRecords(int* done) {
  for (int i = 0; i < kSendsPerFlush; ++i) {
    if (stream_.flushed()) {
      if (phase_ != Phase::kUp || sent_ == posted_) return true;
      for (bool room = true; room && sent_ < posted_;) room = stream_.Add(Fill(stream_.Room()));
      stream_.SealBatch();
      ++*done;
    }
    const TcpMoved moved = stream_.Flush();
    if (moved == TcpMoved::kEnded) return false;
    blocked_ = moved == TcpMoved::kLater;
    if (blocked_) return true;
  }
  return true;
}

// As many operations as there is room for, the last one maybe in part. Returns bytes.
size_t TcpSender::Fill(std::span<std::byte> room) {
  size_t at = 0;
  while (sent_ < posted_) {
    const Operation& operation = At(sent_);
    constexpr size_t kHeader = sizeof operation.frame;
    if (sent_part_ == 0) {
      if (room.size() - at < kHeader) break;
      std::memcpy(room.data() + at, &operation.frame, kHeader);
      at += kHeader;
      sent_part_ = kHeader;
    }
    const size_t from = sent_part_ - kHeader;
    const size_t count = WholeWords(operation.frame.offset + from,
                                    operation.wire_bytes - sent_part_, room.size() - at);
    Gather(operation.pieces, from, count, &stream_, at);
    at += count;
    sent_part_ += count;
    if (sent_part_ < operation.wire_bytes) break;
    sent_part_ = 0;
    ++sent_;
  }
  return at;
}

bool TcpSender::Receive(int* done) {
  if (phase_ <= Phase::kGreeting) {
    if (!HearChallenge()) return false;
    if (phase_ != Phase::kProving) return true;
    ++*done;
  }
  for (int received = 0;; ++received) {
    TcpStream::Next next = TcpStream::Next::kNone;
    while ((next = stream_.Open()) == TcpStream::Next::kRecord) {
      if (!TakeRecord(done)) return false;
    }
    if (next == TcpStream::Next::kForged) return false;
    if (received == kReceivesPerPoll) return true;
    const TcpMoved moved = stream_.Receive();
    if (moved != TcpMoved::kSome) return moved == TcpMoved::kLater;
  }
}

// Answers it with a record that only who knows the token can make.
bool TcpSender::HearChallenge() {
  size_t got = 0;
  const TcpMoved moved =
      ReceiveTcp(stream_.fd(), std::span(challenge_).subspan(challenge_bytes_), &got);
  if (moved != TcpMoved::kSome) return moved == TcpMoved::kLater;
  challenge_bytes_ += got;
  if (challenge_bytes_ < challenge_.size()) return true;
  TcpChallenge challenge;
  std::memcpy(&challenge, challenge_.data(), sizeof challenge);
  if (hello_sent_ < sizeof hello_ || !IsSound(challenge, hello_)) return false;
  stream_.Agree(MakeTcpKeys(hello_, challenge, token_), hello_.encrypts != 0);
  SealTcpGreeting(&stream_, hello_.connection);
  phase_ = Phase::kProving;
  return true;
}

bool TcpSender::TakeRecord(int* done) {
  ++*done;
  if (phase_ == Phase::kProving) {
    phase_ = Phase::kUp;
    return IsTcpGreeting(stream_.record(), hello_.connection);
  }
  while (true) {
    if (answer_left_ > 0) {
      const size_t count = std::min(answer_left_, stream_.record().size());
      if (count == 0) return true;
      std::memcpy(At(answering_).into.last(answer_left_).data(), stream_.record().data(), count);
      stream_.Use(count);
      answer_left_ -= count;
    } else {
      if (stream_.record().empty()) return true;
      if (!TakeAnswerHeader()) return false;
    }
    if (answer_left_ == 0) At(answering_++).answered = true;
  }
}

// Answers come in the order of the reads. False: none is waited for.
bool TcpSender::FindRead() {
  while (answering_ < sent_ && !At(answering_).is_read) ++answering_;
  return answering_ < sent_;
}

bool TcpSender::TakeAnswerHeader() {
  TcpFrame frame;
  if (stream_.record().size() < sizeof frame || !FindRead()) return false;
  std::memcpy(&frame, stream_.record().data(), sizeof frame);
  stream_.Use(sizeof frame);
  const Operation& read = At(answering_);
  if (!IsSound(frame, answering_ + 1) || frame.kind != TcpKind::kAnswer) return false;
  if (frame.exposure != read.frame.exposure || frame.region != read.frame.region ||
      frame.offset != read.frame.offset || frame.length != read.frame.length)
    return false;
  answer_left_ = frame.length;
  return true;
}

int TcpSender::Retire() {
  const uint64_t before = completed_;
  while (completed_ < sent_ && (!At(completed_).is_read || At(completed_).answered)) ++completed_;
  answering_ = std::max(answering_, completed_);
  return static_cast<int>(completed_ - before);
}

}  // namespace falcon
