#include "plane/port/input_batch.h"

#include <algorithm>

#include "vm/packet/large_frame.h"
#include "vm/packet/packet.h"

namespace falcon {
namespace {

constexpr size_t kBulkFrames = 8;
constexpr Nanoseconds kRunGap = 20 * kMillisecond;  // a longer silence ends a run
constexpr int kAgePerWait = 4;
// The faster a transfer, the shorter the wait: its sender must not run out of window.
constexpr int kFramesPerWait = 24;
constexpr Nanoseconds kLongestBulkWait = 4 * kMillisecond;

}  // namespace

void InputBatch::Add(Frame frame, Nanoseconds now) {
  const Packet packet = ParseFrame(frame);
  // A large frame is a batch already.
  const bool tcp = packet.kind == PacketKind::kTcp && MssOf(frame) == 0;
  const bool unpushed = tcp && packet.flags == kTcpAck;
  // With segmentation offload a sender sets PSH at the end of each burst, also within a message.
  const bool full =
      tcp && packet.flags == (kTcpAck | kTcpPsh) && packet.PayloadBytes() == unpushed_bytes_;
  if (!(unpushed || full) || now - added_at_ > kRunGap) run_frames_ = 0;
  // The run's age leaves out the time that the service took to begin its response.
  if (++run_frames_ == 2) run_since_ = now;
  unpushed_bytes_ = unpushed ? packet.PayloadBytes() : 0;
  added_at_ = now;
  open_ = true;
}

void InputBatch::Close(Op last_op, Nanoseconds now) {
  if (!open_) return;
  open_ = false;
  last_op_ = last_op;
  closed_at_ = now;
  bulk_wait_ = 0;
  if (run_frames_ < kBulkFrames) return;
  const Nanoseconds age = added_at_ - run_since_;
  const Nanoseconds per_frame = age / static_cast<Nanoseconds>(run_frames_);
  bulk_wait_ = std::min({age / kAgePerWait, per_frame * kFramesPerWait, kLongestBulkWait});
}

}  // namespace falcon
