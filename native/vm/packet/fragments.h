// IP fragments that carry TCP, until they are a whole segment again.
//
// Half a segment has no sequence numbers that could be translated, so TCP goes into the log whole,
// and comes out of the table whole or cut into segments. What a packet becomes depends on the bytes
// of its fragments alone, not on their order: every replica whose tap shows them makes the same
// frame.
//
// Bounded in number, bytes and age. Fragments that overlap end their packet (RFC 5722): which of
// two versions counts would be anybody's choice. TCP sends again what is lost here.
#pragma once

#include <array>
#include <bitset>
#include <memory>
#include <span>
#include <vector>

#include "os/clock.h"
#include "vm/packet/packet.h"

namespace falcon {

class Fragments {
 public:
  static constexpr Nanoseconds kMaxAge = 30 * kSecond;

  // Room for so many packets that are not whole yet, 64 KiB each.
  explicit Fragments(size_t packets);

  enum class Taken : uint8_t {
    kOther,    // no fragment, or none of TCP
    kKept,     // a part of a packet that is not whole yet
    kWhole,    // the packet is whole: Write
    kRefused,  // broken, or of a packet that cannot be made whole
  };
  // `packet` is the parsed frame. A fragment that makes a packet whole does so again when it is
  // repeated.
  Taken Take(Frame frame, const Packet& packet, Nanoseconds now);
  // Writes the packet that Take has just found whole. Returns the frame's length, or 0 if it does
  // not fit or cannot be.
  size_t Write(std::span<std::byte> into) const;
  // The length of the largest of its fragments, link header included.
  [[nodiscard]] size_t largest() const { return whole_->largest; }
  void Clear();

  // Packets that were given up before they were whole.
  [[nodiscard]] uint64_t lost() const { return lost_; }

 private:
  static constexpr size_t kMaxPacketBytes = 65535;
  static constexpr size_t kMaxHeadBytes = 256;  // of the first fragment, before its data
  static constexpr size_t kUnitBytes = 8;       // offsets count in these

  struct Key {
    Address source{}, destination{};
    uint32_t id = 0;
    uint8_t version = 0;
    size_t card = 0;
    bool operator==(const Key&) const = default;
  };
  struct Piece {
    Key key;
    size_t head = 0;     // bytes before the fragment header (IPv6) or the data (IPv4)
    size_t next_at = 0;  // of the field that names what comes behind the head
    uint8_t protocol = 0;
    uint8_t congestion = 0;
    size_t data_at = 0, bytes = 0;  // of the data
    size_t offset = 0;              // where they belong
    bool last = false;
  };
  struct Kept {
    bool used = false, refused = false, complete = false;
    Key key;
    Nanoseconds since = 0;
    size_t received = 0;
    size_t total = 0;    // 0: the last fragment has not come
    size_t reached = 0;  // where the furthest fragment ends
    size_t largest = 0;
    uint8_t congestion = 0;  // a bit for each codepoint that was seen
    uint8_t protocol = 0;
    size_t head = 0, next_at = 0;
    std::array<std::byte, kMaxHeadBytes> head_bytes{};
    std::bitset<kMaxPacketBytes / kUnitBytes + 1> units;
  };

  // False: a fragment of TCP that cannot be.
  [[nodiscard]] static bool Read(Frame frame, const Packet& packet, Piece* piece);
  static void Begin(const Key& key, Nanoseconds now, Kept* kept);
  [[nodiscard]] Kept* Find(const Key& key, Nanoseconds now);
  [[nodiscard]] Taken Add(Frame frame, const Piece& piece, Kept* kept);
  [[nodiscard]] std::byte* DataOf(const Kept& kept) const {
    return data_.get() + static_cast<size_t>(&kept - kept_.data()) * (kMaxPacketBytes + 1);
  }

  std::vector<Kept> kept_;
  std::unique_ptr<std::byte[]> data_;
  const Kept* whole_ = nullptr;
  uint64_t lost_ = 0;
};

}  // namespace falcon
