#include "fabric/tcp_stream.h"

#include <cstring>
#include <utility>

#include "fabric/shared_copy.h"
#include "os/check.h"
#include "os/worker_pool.h"

namespace falcon {
namespace {

uint32_t LengthAt(const std::byte* head) {
  uint32_t length = 0;
  std::memcpy(&length, head, sizeof length);
  return length;
}

// A helper's wake-up pays off from two full records on.
template <typename Work>
void ForEachRecord(size_t records, size_t bytes, const Work& work) {
  if (bytes >= 2 * TcpStream::kMaxBytes) return WorkerPool::ParallelFor(records, work);
  for (size_t record = 0; record < records; ++record) work(record);
}

}  // namespace

void TcpStream::Start(UniqueFd fd) {
  std::vector<std::byte> output = std::move(output_);
  std::vector<std::byte> input = std::move(input_);
  *this = TcpStream();
  output_ = std::move(output);
  input_ = std::move(input);
  fd_ = std::move(fd);
}

void TcpStream::Agree(const TcpKeys& keys, bool encrypts) {
  sealer_.Start(keys.suite, keys.out);
  opener_.Start(keys.suite, keys.in);
  encrypts_ = encrypts;
  output_.resize(kWireBytes);
  input_.resize(2 * kWireBytes);  // a record always finds room behind the end of another
}

std::span<std::byte> TcpStream::Room() {
  FALCON_CHECK(flushed() && added_ < kBatch);
  // Only a stream that carries bulk data needs room for a batch.
  if (added_ > 0) output_.resize(kBatch * kWireBytes);
  return std::span(output_).subspan(added_at_[added_] + kLengthBytes, kMaxBytes);
}

void TcpStream::Place(size_t offset, std::span<const std::byte> from) {
  placed_[added_].push_back({offset, from});
}

bool TcpStream::Add(size_t bytes) {
  FALCON_CHECK(flushed() && added_ < kBatch && bytes <= kMaxBytes);
  const auto length = static_cast<uint32_t>(bytes);
  const size_t at = added_at_[added_];
  std::memcpy(output_.data() + at, &length, kLengthBytes);
  added_at_[++added_] = at + kLengthBytes + bytes + kTagBytes;
  return added_ < kBatch;
}

std::span<std::byte> TcpStream::RecordAt(std::byte* head) {
  return {head, kLengthBytes + LengthAt(head) + kTagBytes};
}

void TcpStream::SealBatch() {
  sealer_.Prepare(sealed_ + added_);
  ForEachRecord(added_, added_at_[added_], [this](size_t index) {
    const std::span<std::byte> record = RecordAt(output_.data() + added_at_[index]);
    for (const auto& [offset, from] : placed_[index])
      CopyFromShared(record.subspan(kLengthBytes + offset, from.size()), from.data());
    placed_[index].clear();
    sealer_.Seal(sealed_ + index, record, ClearBytes(record));
  });
  output_at_ = 0;
  output_bytes_ = added_at_[added_];
  sealed_ += std::exchange(added_, 0);
}

void TcpStream::Seal(size_t bytes) {
  Add(bytes);
  SealBatch();
}

TcpMoved TcpStream::Flush() {
  while (!flushed()) {
    size_t sent = 0;
    const auto rest = std::span(output_).first(output_bytes_).subspan(output_at_);
    const TcpMoved moved = SendTcp(fd_.get(), rest, &sent);
    if (moved != TcpMoved::kSome) return moved;
    output_at_ += sent;
  }
  return TcpMoved::kSome;
}

void TcpStream::OpenBatch() {
  std::array<size_t, kBatch> starts{};
  size_t count = 0;
  for (size_t at = input_at_; count < kBatch && input_bytes_ - at >= kLengthBytes;) {
    const size_t length = LengthAt(input_.data() + at);
    forged_ = length > kMaxBytes;
    if (forged_ || input_bytes_ - at < kLengthBytes + length + kTagBytes) break;
    starts[count++] = at;
    at += kLengthBytes + length + kTagBytes;
  }
  std::array<bool, kBatch> genuine{};
  opener_.Prepare(opened_ + count);
  ForEachRecord(count, input_bytes_ - input_at_, [&](size_t index) {
    const std::span<std::byte> record = RecordAt(input_.data() + starts[index]);
    genuine[index] = opener_.Open(opened_ + index, record, ClearBytes(record));
  });
  while (ready_ < count && genuine[ready_]) ++ready_;
  forged_ = forged_ || ready_ < count;
  opened_ += ready_;
}

TcpStream::Next TcpStream::Open() {
  record_ = {};
  if (ready_ == 0 && !forged_) OpenBatch();
  if (ready_ == 0) return forged_ ? Next::kForged : Next::kNone;
  --ready_;
  record_ =
      std::span(input_).subspan(input_at_ + kLengthBytes, LengthAt(input_.data() + input_at_));
  input_at_ += kLengthBytes + record_.size() + kTagBytes;
  return Next::kRecord;
}

TcpMoved TcpStream::Receive() {
  std::memmove(input_.data(), input_.data() + input_at_, input_bytes_ - input_at_);
  input_bytes_ -= std::exchange(input_at_, 0);
  if (has_more_) input_.resize((kBatch + 1) * kWireBytes);
  size_t got = 0;
  const std::span<std::byte> space = std::span(input_).subspan(input_bytes_);
  const TcpMoved moved = ReceiveTcp(fd_.get(), space, &got);
  input_bytes_ += got;
  has_more_ = got == space.size();
  return moved;
}

}  // namespace falcon
