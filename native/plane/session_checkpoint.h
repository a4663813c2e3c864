// Takes the checkpoint with which a session ends, while delivery stands behind its vm-sync. The
// guest pauses as for an epoch, and runs again before anything is hashed or sent.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "plane/stream/stream.h"
#include "plane/transfer/transfer.h"

namespace falcon {

class SessionCheckpoint final : private CheckpointReader {
 public:
  struct Order {
    uint32_t round = 0;
    bool passive = false;  // the target joins the checkpoint stream
    // The guest takes no checkpoints. It has been paused instead, its dirty log has been collected,
    // and its device state is in the session's file.
    bool paused = false;
  };

  // Both outlive this. Nothing may collect the dirty log until it is done().
  SessionCheckpoint(Stream* stream, TransferSource* source, Order order);
  ~SessionCheckpoint() override { stream_->sender().Dismiss(this); }
  SessionCheckpoint(const SessionCheckpoint&) = delete;
  SessionCheckpoint& operator=(const SessionCheckpoint&) = delete;

  // The pending pages can be copied, once the source knows of all of them.
  [[nodiscard]] bool may_copy() const {
    return step_ == Step::kWaiting && stream_->sender().idle();
  }
  void Copy();
  // On TransferNews::Kind::kCopied.
  void Copied(Nanoseconds now);
  // Delivery has gone on, unless the guest is paused.
  [[nodiscard]] bool taken() const { return op_ != 0; }
  // It has failed, or the source has all pages and the session's file the devices.
  [[nodiscard]] bool done() const { return step_ == Step::kDone; }
  [[nodiscard]] const Status& status() const { return status_; }
  // Checkpoints for others can follow.
  void Finish() { stream_->sender().Dismiss(this); }

  [[nodiscard]] const Order& order() const { return order_; }
  [[nodiscard]] Op op() const { return op_; }
  [[nodiscard]] Op boot_op() const { return boot_op_; }
  [[nodiscard]] Nanoseconds pause() const { return pause_; }
  [[nodiscard]] size_t device_bytes() const { return device_bytes_; }
  [[nodiscard]] const std::vector<std::byte>& port_state() const { return port_state_; }

 private:
  enum class Step : uint8_t { kWaiting, kCopying, kAsked, kDone };

  // CheckpointReader
  void Taken(const Checkpoint& checkpoint, std::span<const PageRun> zeroed,
             Nanoseconds now) override;
  void Read(std::span<const uint64_t> pages, const std::byte* contents) override;
  void Ended(const Status& status) override;

  void End(const Status& status);

  Stream* stream_;
  TransferSource* source_;
  Order order_;
  Step step_ = Step::kWaiting;
  Status status_;
  Op op_ = 0;
  Op boot_op_;
  Nanoseconds pause_ = 0;
  size_t device_bytes_ = 0;
  std::vector<std::byte> port_state_;
};

}  // namespace falcon
