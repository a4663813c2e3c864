#include "vm/packet/multicast.h"

#include <algorithm>
#include <cstring>
#include <initializer_list>

namespace falcon {
namespace {

constexpr uint8_t kProtocolIgmp = 2, kIgmpQuery = 0x11;
constexpr uint8_t kMldQuery = 130, kMldReport = 131, kMldDone = 132, kMld2Report = 143;
constexpr size_t kChecksumAt = 2;  // in both kinds of message

void Append(std::vector<std::byte>* frame, std::initializer_list<uint8_t> bytes, size_t zeros = 0) {
  for (const uint8_t byte : bytes) frame->push_back(std::byte{byte});
  frame->resize(frame->size() + zeros);
}

std::vector<std::byte> FrameTo(std::initializer_list<uint8_t> group, uint16_t type) {
  std::vector<std::byte> frame;
  Append(&frame, group);
  Append(&frame, {0x02, 0xFA, 0x1C, 0, 0, 0}, sizeof type);  // a locally administered source
  Store16(frame, kMacsBytes, type);
  return frame;
}

void FillChecksum(std::vector<std::byte>* frame, size_t message_at, uint64_t pseudo_header) {
  const uint64_t sum = pseudo_header + SumBytes(Frame(*frame).subspan(message_at));
  const auto checksum = static_cast<uint16_t>(~FoldSum(sum));
  std::memcpy(frame->data() + message_at + kChecksumAt, &checksum, sizeof checksum);
}

}  // namespace

bool IsGroupReport(Frame frame, const Packet& packet) {
  if (packet.kind == PacketKind::kIcmp6 && packet.payload_at < packet.end) {
    const uint8_t type = Load8(frame, packet.payload_at);
    return type == kMldReport || type == kMldDone || type == kMld2Report;
  }
  const size_t at = packet.link_bytes;
  if (packet.version != 4 || Load8(frame, at + 9) != kProtocolIgmp) return false;
  const size_t type_at = at + size_t{4} * (Load8(frame, at) & 15u);
  return type_at < frame.size() && Load8(frame, type_at) != kIgmpQuery;
}

std::vector<std::byte> IgmpQuery() {
  std::vector<std::byte> frame = FrameTo({0x01, 0, 0x5E, 0, 0, 1}, kEtherIpv4);
  Append(&frame, {0x46, 0xC0, 0, 36, 0, 0, 0, 0, 1, kProtocolIgmp, 0, 0});
  Append(&frame, {0, 0, 0, 0, 224, 0, 0, 1});
  Append(&frame, {0x94, 4, 0, 0});  // router alert
  FillIpv4Checksum(frame, kEthernetHeaderBytes);
  const size_t message_at = frame.size();
  Append(&frame, {kIgmpQuery, 1}, 10);  // in tenths of a second
  FillChecksum(&frame, message_at, 0);
  return frame;
}

std::vector<std::byte> MldQuery() {
  constexpr uint8_t kMessageBytes = 28;
  std::vector<std::byte> frame = FrameTo({0x33, 0x33, 0, 0, 0, 1}, kEtherIpv6);
  Append(&frame, {0x60, 0, 0, 0, 0, 8 + kMessageBytes, 0, 1});
  const size_t addresses_at = frame.size();
  Append(&frame, {0xFE, 0x80}, 6);
  Append(&frame, {0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF});
  Append(&frame, {0xFF, 0x02}, 13);
  Append(&frame, {1});
  std::vector<std::byte> pseudo_header(frame.begin() + static_cast<ptrdiff_t>(addresses_at),
                                       frame.end());
  Append(&pseudo_header, {0, 0, 0, kMessageBytes, 0, 0, 0, kProtocolIcmp6});
  Append(&frame, {kProtocolIcmp6, 0, 5, 2, 0, 0, 1, 0});  // router alert
  const size_t message_at = frame.size();
  Append(&frame, {kMldQuery, 0, 0, 0, 0, 100}, kMessageBytes - 6);  // in milliseconds
  FillChecksum(&frame, message_at, SumBytes(pseudo_header));
  return frame;
}

}  // namespace falcon
