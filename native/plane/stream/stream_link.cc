#include "plane/stream/stream_link.h"

#include "fabric/shared_copy.h"
#include "os/hash.h"

namespace falcon {
namespace {

uint64_t MarkFor(uint64_t connection, const StreamAck& ack) {
  return MarkOf(MarkKey(MarkKey(connection, ack.since), ack.syncs), ack.consumed,
                2 * ack.epoch + ack.ended);
}

}  // namespace

std::optional<StreamAck> ReadStreamAck(const StreamParts& parts, PeerId from) {
  StreamAck ack;
  CopyFromShared(std::as_writable_bytes(std::span(&ack, 1)),
                 parts.fabric->region(0).data() + StreamLayout(*parts.options).AckAt(from));
  if (ack.mark != MarkFor(parts.replication->peer(from).connection, ack)) return std::nullopt;
  return ack;
}

bool StreamAckWriter::Post(const StreamParts& parts, const StreamConnection& to, StreamAck ack) {
  if (!to.IsUp(*parts.replication)) return true;
  ack.mark = ack.takes_ranges = MarkFor(parts.replication->peer(to.peer).connection, ack);
  ack.disk_wait_mark = ack.mark ^ ack.disk_wait;
  if (ack == slots_[last_].ack) return true;
  const size_t next = (last_ + 1) % slots_.size();
  Slot& slot = slots_[next];
  // What still waits for an earlier primary may be overwritten: it will not pass for a mark of its.
  if (slot.to.peer == to.peer && slot.to.generation == to.generation &&
      !parts.replication->HasLeft(to.peer, slot.ticket))
    return false;
  slot.ack = ack;
  const auto piece = std::as_bytes(std::span<const StreamAck>(&slot.ack, 1));
  const RemoteAddress at{0, StreamLayout(*parts.options).AckAt(parts.options->self)};
  if (!parts.fabric->Write(to.peer, at, std::span(&piece, 1)).ok()) return false;
  slot.to = to;
  slot.ticket = parts.fabric->Posted(to.peer);
  last_ = next;
  parts.fabric->Ring(to.peer);
  return true;
}

}  // namespace falcon
