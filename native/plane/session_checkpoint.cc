#include "plane/session_checkpoint.h"

#include "pages/device_state.h"
#include "plane/transfer/transfer_parts.h"

namespace falcon {
namespace {

// The copy takes the host's memory. A checkpoint may exceed its budget by as much.
constexpr size_t kCopiedPagesMost = (size_t{1} << 30) / kPageBytes;

}  // namespace

SessionCheckpoint::SessionCheckpoint(Stream* stream, TransferSource* source, Order order)
    : stream_(stream), source_(source), order_(order), boot_op_(stream->parts().port->boot_op()) {
  stream_->sender().Admit(this);
}

void SessionCheckpoint::Copy() {
  const CheckpointChannel& channel = stream_->parts().port->checkpoints();
  if (!order_.paused && !channel.supported())
    return End({"GUEST_WRONG_STATE", "QEMU cannot take a checkpoint"});
  step_ = Step::kCopying;
  if (const Status status = source_->CopyPending(kCopiedPagesMost); !status.ok()) End(status);
}

void SessionCheckpoint::Copied(Nanoseconds now) {
  if (step_ != Step::kCopying) return;
  GuestPort& port = *stream_->parts().port;
  if (port.held_op() == 0) return End({"GUEST_WRONG_STATE", "the guest has gone"});
  if (order_.paused) {
    op_ = port.held_op();
    return End(port.CaptureState(nullptr, &port_state_, now));
  }
  const TransferOptions& session = source_->options();
  stream_->History().Begin({session.ram_bytes / kPageBytes, session.pages()});
  stream_->sender().Ask(this, true);
  step_ = Step::kAsked;
}

void SessionCheckpoint::Taken(const Checkpoint& checkpoint, std::span<const PageRun> zeroed,
                              Nanoseconds now) {
  GuestPort& port = *stream_->parts().port;
  if (port.held_op() == 0) {
    status_ = {"GUEST_WRONG_STATE", "input has continued before the checkpoint"};
    return;
  }
  op_ = port.held_op();
  pause_ = checkpoint.pause;
  status_ = port.CaptureState(&checkpoint, &port_state_, now);
  stream_->sender().Synced(source_->options().peer, order_.passive && status_.ok(), now);
  // The disks become a generation at this checkpoint.
  stream_->parts().history->ForgetExtents();
  for (const PageRun range : zeroed) source_->Zero(range);
  port.GoOn();
}

void SessionCheckpoint::Read(std::span<const uint64_t> pages, const std::byte* contents) {
  for (size_t i = 0; i < pages.size(); ++i) {
    if (!GuestShape::IsDevice(pages[i]) && !GuestShape::IsRange(pages[i]))
      source_->Replace(pages[i], contents + i * kPageBytes);
  }
}

void SessionCheckpoint::Ended(const Status& status) {
  if (!status.ok() || !status_.ok()) return End(status);
  const std::vector<std::byte> devices = WithoutZeroPages(stream_->sender().devices().state());
  device_bytes_ = devices.size();
  End(WriteFile(source_->options().state_path, devices));
}

void SessionCheckpoint::End(const Status& status) {
  if (status_.ok()) status_ = status;
  step_ = Step::kDone;
}

}  // namespace falcon
