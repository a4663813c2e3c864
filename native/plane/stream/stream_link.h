// How epochs cross the fabric. Behind the log's part of region 0 each member has, for each writer,
// an acknowledgement and a record ring. A ring restarts whenever its reader joins the stream, and
// is known by that vm-sync, or by the view-start at which a new primary continues the stream. No
// record spans two epochs.
#pragma once

#include <array>
#include <cstdint>
#include <optional>

#include "plane/port/guest_port.h"
#include "plane/replication/replication.h"
#include "plane/stream/epoch_history.h"

namespace falcon {

// What both ends of the stream work with. All of it outlives them.
struct StreamParts {
  const PlaneOptions* options;
  Fabric* fabric;
  Replication* replication;
  GuestPort* port;
  PlaneEvents* events;
  EpochHistory* history;
};

struct StreamAck {
  Op since = 0;           // the vm-sync with which the backup joined
  uint64_t consumed = 0;  // bytes of the ring
  uint64_t epoch = 0;     // the last that it holds whole
  uint64_t ended = 0;     // 1: it takes no more
  uint64_t syncs = 0;     // grows while it waits for disks that are slow, and not hung
  uint64_t mark = 0;
  uint64_t takes_ranges = 0;  // equals `mark`: a primary of protocol 14 reads it
  // Its disks need so long to catch up, as of the last epoch that wrote them.
  uint64_t disk_wait = 0;
  uint64_t disk_wait_mark = 0;  // `mark ^ disk_wait`, unless the write is torn

  [[nodiscard]] bool has_disk_wait() const { return disk_wait_mark == (mark ^ disk_wait); }
  bool operator==(const StreamAck&) const = default;
};
static_assert(sizeof(StreamAck) <= kWordsStride);

// A passive backup tells the primary of a new view which epoch it holds. That takes the place of
// its acknowledgement until the stream continues. No op has the top bit.
struct StreamOffer {
  View view = 0;
  uint64_t branch = 0;
  uint64_t epoch = 0;

  [[nodiscard]] StreamAck AsAck(uint64_t ended) const {
    return {.since = uint64_t{1} << 63 | view, .consumed = branch, .epoch = epoch, .ended = ended};
  }
  [[nodiscard]] bool IsIn(const StreamAck& ack, uint64_t ended) const {
    return ack.since == AsAck(0).since && ack.consumed == branch && ack.epoch == epoch &&
           ack.ended == ended;
  }
};

class StreamLayout {
 public:
  explicit StreamLayout(const PlaneOptions& options)
      : begin_(RegionLayout{options.ring_bytes}.Bytes(options.members + options.spare_members)),
        stride_(options.stream_ring_bytes == 0 ? 0 : kWordsStride + options.stream_ring_bytes) {}

  [[nodiscard]] uint64_t AckAt(size_t writer) const { return begin_ + writer * stride_; }
  [[nodiscard]] uint64_t RingAt(size_t writer) const { return AckAt(writer) + kWordsStride; }
  [[nodiscard]] size_t RegionBytes(size_t members) const { return AckAt(members); }

 private:
  size_t begin_, stride_;
};

// One connection to a peer. A stream does not outlive it.
struct StreamConnection {
  PeerId peer = 0;
  uint64_t generation = 0;

  [[nodiscard]] bool IsUp(const Replication& replication) const {
    return generation != 0 && replication.peer(peer).up &&
           replication.peer(peer).generation == generation;
  }
};

// Nothing: none is there of this connection, or it is torn.
[[nodiscard]] std::optional<StreamAck> ReadStreamAck(const StreamParts& parts, PeerId from);

class StreamAckWriter {
 public:
  // Posts it unless it was the last. False: the fabric has no room, try again.
  bool Post(const StreamParts& parts, const StreamConnection& to, StreamAck ack);

 private:
  // Each write keeps its source until it has left.
  struct Slot {
    StreamAck ack;
    StreamConnection to;
    uint64_t ticket = 0;
  };
  std::array<Slot, PeerLink::kWordsSlab> slots_{};
  size_t last_ = 0;
};

}  // namespace falcon
