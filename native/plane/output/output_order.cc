#include "plane/output/output_order.h"

#include <algorithm>
#include <span>
#include <utility>

#include "os/hash.h"
#include "vm/packet/packet.h"

namespace falcon {
namespace {

// The keys under which an IP packet is found in the filter.
class Conversation {
 public:
  Conversation(Frame frame, const Packet& packet)
      : host_(HashBytes(std::as_bytes(std::span(packet.destination)), 0)),
        ports_at_(packet.kind == PacketKind::kTcp ? packet.tcp_at : UdpHeaderAt(frame, packet)),
        ports_(ports_at_ == 0 ? 0 : Load32(frame, ports_at_)) {}

  [[nodiscard]] bool has_ports() const { return ports_at_ != 0; }
  [[nodiscard]] uint64_t host() const { return host_; }
  [[nodiscard]] uint64_t Key() const { return MarkKey(host_, ports_); }
  [[nodiscard]] uint64_t KeyWithoutPorts() const { return MarkKey(host_, 0); }

 private:
  uint64_t host_;
  size_t ports_at_;
  uint32_t ports_;
};

}  // namespace

bool OutputOrder::MustWait(Frame frame, uint64_t position) {
  if (position == held_->first()) return false;
  const Packet packet = ParseFrame(frame);
  const bool is_tcp = packet.kind == PacketKind::kTcp;
  if (packet.version == 0 || (is_tcp && !packet.Has(kTcpRst | kTcpFin))) return false;
  ScanUntil(position);
  const Conversation conversation(frame, packet);
  if (!conversation.has_ports()) return Has(conversation.host());
  return Has(conversation.Key()) || (!is_tcp && Has(conversation.KeyWithoutPorts()));
}

void OutputOrder::Reset() {
  if (std::exchange(scanned_, 0) != 0) waiting_.reset();
}

void OutputOrder::ScanUntil(uint64_t position) {
  HeldOutput::Waiting earlier{};
  for (uint64_t at = std::max(scanned_, held_->first());
       held_->Next(&at, &earlier) && earlier.position < position; scanned_ = at) {
    const Packet packet = ParseFrame(earlier.frame);
    // Guests time their bare acknowledgements differently, and no receiver misses one.
    if (packet.kind == PacketKind::kTcp && packet.SeqLength() == 0) continue;
    const Conversation conversation(earlier.frame, packet);
    Add(conversation.host());
    Add(conversation.Key());
  }
}

}  // namespace falcon
