#include "vm/lan/source_addresses.h"

#include <algorithm>
#include <mutex>
#include <utility>

#include "vm/packet/arp.h"

namespace falcon {

SourceAddresses::SourceAddresses() { known_.reserve(kRemembered); }

void SourceAddresses::Sent(Frame frame) {
  const Packet packet = ParseFrame(frame);
  if (packet.kind == PacketKind::kArp) {
    const size_t sender_at = packet.link_bytes + kArpSenderAt;
    if (frame.size() >= packet.link_bytes + kArpBytes && Load32(frame, sender_at) != 0)
      Add(Ipv4Address(&frame[sender_at]));
  } else if (packet.kind == PacketKind::kTcp || IsNeighbourTalk(frame, packet)) {
    if (packet.source != Address{}) Add(packet.source);
  }
}

void SourceAddresses::Add(const Address& address) {
  if (std::ranges::find(known_, address) != known_.end()) return;
  const std::scoped_lock lock(mutex_);
  if (pending_.size() == kPendingMax) return;
  pending_.push_back(address);
  if (known_.size() < kRemembered) return known_.push_back(address);
  known_[oldest_++ % kRemembered] = address;
}

std::vector<Address> SourceAddresses::TakeNew() {
  const std::scoped_lock lock(mutex_);
  return std::exchange(pending_, {});
}

}  // namespace falcon
