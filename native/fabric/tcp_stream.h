// A stream of the tcp fabric whose ends have proved to each other that they know the listener's
// token. It carries records that nobody else can make, change, repeat, reorder or leave out, and,
// if it is asked to, that nobody else can read.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "fabric/tcp_cipher.h"
#include "fabric/tcp_socket.h"
#include "os/unique_fd.h"

namespace falcon {

struct TcpKeys {
  TcpKey out{};
  TcpKey in{};
  TcpSuite suite = TcpSuite::kChaCha20Poly1305;
};

// On the wire: 4 bytes of length, so many bytes, and a tag of 16 (tcp_cipher.h). A stream that is
// not encrypted has the bytes as they are, and the tag over them. Records that are sent or received
// together are sealed or opened in parallel.
class TcpStream {
 public:
  static constexpr size_t kMaxBytes = 64 << 10;  // of a record, without length and tag
  static constexpr size_t kBatch = 4;            // records

  void Start(UniqueFd fd);
  // From now on everything is sealed.
  void Agree(const TcpKeys& keys, bool encrypts);
  void Close() { fd_.Reset(); }
  [[nodiscard]] bool open() const { return fd_.valid(); }
  [[nodiscard]] int fd() const { return fd_.get(); }

  [[nodiscard]] bool flushed() const { return output_at_ == output_bytes_; }
  // Where the next record is written. A batch may only begin when the last has been flushed.
  [[nodiscard]] std::span<std::byte> Room();
  // `from` is copied to this offset of the Room when the batch is sealed. A guest may write to it.
  void Place(size_t offset, std::span<const std::byte> from);
  // The record has so many bytes. False: the batch is full.
  bool Add(size_t bytes);
  void SealBatch();
  // A batch of one.
  void Seal(size_t bytes);
  // kSome: the kernel has everything. kLater: it takes no more now.
  TcpMoved Flush();

  enum class Next : uint8_t { kRecord, kNone, kForged };
  // The next record of those that have come; what was not used of the one before is forgotten.
  Next Open();
  [[nodiscard]] std::span<const std::byte> record() const { return record_; }
  void Use(size_t bytes) { record_ = record_.subspan(bytes); }
  // Takes what the socket has, when no whole record is left.
  TcpMoved Receive();
  // Whether the socket may have had more than the last Receive took.
  [[nodiscard]] bool has_more() const { return has_more_; }

 private:
  static constexpr size_t kLengthBytes = 4;
  static constexpr size_t kTagBytes = TcpCipher::kTagBytes;
  static constexpr size_t kWireBytes = kLengthBytes + kMaxBytes + kTagBytes;

  struct Placed {
    size_t offset;
    std::span<const std::byte> from;
  };

  // Opens the whole records at `input_at_`, up to a forged one.
  void OpenBatch();
  [[nodiscard]] static std::span<std::byte> RecordAt(std::byte* head);
  // What is not encrypted is authenticated with the length.
  [[nodiscard]] size_t ClearBytes(std::span<const std::byte> record) const {
    return encrypts_ ? kLengthBytes : record.size() - kTagBytes;
  }

  UniqueFd fd_;
  TcpCipher sealer_;
  TcpCipher opener_;
  bool encrypts_ = false;
  uint64_t sealed_ = 0;  // records; so for `opened_`
  uint64_t opened_ = 0;
  std::vector<std::byte> output_;
  size_t output_at_ = 0;  // bytes that the kernel has
  size_t output_bytes_ = 0;
  std::array<size_t, kBatch + 1> added_at_{};  // where the batch's records begin, and where it ends
  size_t added_ = 0;
  std::array<std::vector<Placed>, kBatch> placed_;
  std::vector<std::byte> input_;
  size_t input_at_ = 0;  // where the next record begins
  size_t input_bytes_ = 0;
  size_t ready_ = 0;     // records from `input_at_` on that are opened already
  bool forged_ = false;  // the one behind those
  bool has_more_ = false;
  std::span<const std::byte> record_;
};

}  // namespace falcon
