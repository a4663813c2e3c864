#include "vm/packet/datagram_run.h"

#include <netinet/ip.h>
#include <netinet/udp.h>

#include <cstring>
#include <utility>

namespace falcon {
namespace {

constexpr size_t kDatagramsMax = 64;  // Linux's UDP_MAX_SEGMENTS

}  // namespace

bool DatagramRun::Add(Frame frame) {
  if (empty()) return Begin(frame);
  if (frame.size() != frame_bytes_ || datagrams_ == kDatagramsMax) return false;
  const Frame payload = frame.subspan(udp_at_ + kUdpHeaderBytes);
  if (frame_.size() + payload.size() > UINT16_MAX || !HasNextHeaders(frame)) return false;
  // GSO would give a damaged datagram a right checksum.
  if (!IsIntact(frame) || (datagrams_ == 1 && !IsIntact(frame_))) return false;
  frame_.insert(frame_.end(), payload.begin(), payload.end());
  ++datagrams_;
  return true;
}

bool DatagramRun::Begin(Frame frame) {
  first_ = ParseFrame(frame);
  ip_at_ = first_.link_bytes;
  udp_at_ = UdpHeaderAt(frame, first_);
  if (udp_at_ != ip_at_ + (v4() ? kIpv4HeaderBytes : kIpv6HeaderBytes)) return false;
  if (v4() && (Load16(frame, ip_at_ + offsetof(iphdr, frag_off)) & IP_MF) != 0) return false;
  const size_t length = Load16(frame, udp_at_ + offsetof(udphdr, len));
  if (length <= kUdpHeaderBytes || udp_at_ + length != frame.size() || first_.end != frame.size())
    return false;
  frame_.assign(frame.begin(), frame.end());
  frame_bytes_ = frame.size();
  datagrams_ = 1;
  return true;
}

bool DatagramRun::HasNextHeaders(Frame frame) const {
  const auto is_same = [&](size_t from, size_t to) {
    return std::memcmp(&frame[from], &frame_[from], to - from) == 0;
  };
  const size_t end = udp_at_ + kChecksumOffset;
  if (!v4()) return is_same(0, end);
  const size_t id_at = ip_at_ + offsetof(iphdr, id);
  return Load16(frame, id_at) == static_cast<uint16_t>(Load16(frame_, id_at) + datagrams_) &&
         is_same(0, id_at) &&
         is_same(ip_at_ + offsetof(iphdr, frag_off), ip_at_ + offsetof(iphdr, check)) &&
         is_same(ip_at_ + offsetof(iphdr, saddr), end);
}

bool DatagramRun::IsIntact(Frame frame) const {
  if (!IpChecksumIsRight(frame, first_)) return false;
  if (Load16(frame, udp_at_ + kChecksumOffset) == 0) return v4();
  return FoldSum(PseudoHeaderSumOf(frame) + SumBytes(frame.subspan(udp_at_))) == UINT16_MAX;
}

uint64_t DatagramRun::PseudoHeaderSumOf(Frame frame) const {
  return PseudoHeaderSum(first_, IPPROTO_UDP, frame.size() - udp_at_);
}

DatagramRun::Merged DatagramRun::Take() {
  const size_t datagrams = std::exchange(datagrams_, 0);
  if (datagrams == 0) return {};
  if (datagrams == 1) return {frame_};
  FillIpLength(frame_, first_);
  Store16(frame_, udp_at_ + offsetof(udphdr, len), static_cast<uint16_t>(frame_.size() - udp_at_));
  Store16(frame_, udp_at_ + kChecksumOffset, ntohs(FoldSum(PseudoHeaderSumOf(frame_))));
  return {frame_, frame_bytes_ - udp_at_ - kUdpHeaderBytes, udp_at_};
}

}  // namespace falcon
