// A flow table with small bounds, driven as the data plane drives it.
#pragma once

#include <memory>

#include "frame_builder.h"
#include "fuzz/target.h"
#include "vm/packet/frame_content.h"

namespace falcon::fuzz {

inline constexpr Nanoseconds kStart = 10 * kSecond;

class Table final : private FlowSink {
 public:
  Table(FlowRole role, bool compared) : compared_(compared) {
    FlowOptions options;
    std::ranges::copy(sim::kVmMac, options.vm_mac);
    options.max_flows = 8;
    options.max_half_open = 4;
    options.max_neighbours = 4;
    options.max_fragmented = 4;
    options.retain_bytes_per_flow = options.hold_bytes_per_flow = 8 << 10;
    options.retain_bytes = options.hold_bytes = 32 << 10;
    options.synchronised = options.compared = compared;
    options.watched_port = sim::Say().vm_port;
    options.output.queue_bytes = 256;
    options.output.masks = {{sim::Say().vm_port, sim::Text("Date: "), 8}};
    flows_ = MakeFlowTable(options, this);
    if (role == FlowRole::kPrimary) SetRole(role, kStart);
  }

  FlowTable* operator->() { return flows_.get(); }
  void SetGuestFull(bool full, Nanoseconds now) {
    guest_full_ = full;
    if (!full) flows_->GuestWritable(now);
  }
  void SetRole(FlowRole role, Nanoseconds now) {
    flows_->SetRole(role);
    if (role == FlowRole::kPrimary) flows_->TakeOver(now);
  }
  // What the table has no room for, it takes when its wait is over.
  void Deliver(Frame frame, Nanoseconds* now) {
    if (flows_->Deliver(frame, *now)) return;
    *now += OutputOptions().wait;
    FALCON_CHECK(flows_->Deliver(frame, *now));
  }
  [[nodiscard]] Bytes Save(Nanoseconds now) {
    Bytes state;
    flows_->Save(&state, now);
    return state;
  }

  // A connection with a request that the guest has acknowledged, one that it has not, and a
  // response that the client has not. Its wire numbers are the guest's.
  void Converse(uint16_t client_port, Nanoseconds now) {
    const auto say = [&](bool guest, Seq seq, Seq ack, uint8_t flags, const char* text) {
      const Bytes frame = sim::Make({.from_guest = guest,
                                     .client_port = client_port,
                                     .seq = seq,
                                     .ack = ack,
                                     .flags = flags,
                                     .payload = sim::Text(text)});
      if (guest) return flows_->FromGuest(frame, now);
      Deliver(frame, &now);
    };
    say(false, 1000, 0, kTcpSyn, "");
    say(true, 5000, 1001, kTcpSyn | kTcpAck, "");
    say(false, 1001, 5001, kTcpAck | kTcpPsh, "PING");
    say(true, 5001, 1005, kTcpAck | kTcpPsh, "Date: 20260101 PONG");
    say(false, 1005, 5001, kTcpAck | kTcpPsh, "AGAIN");
  }

 private:
  bool ToGuest(Frame frame) override {
    Read(frame);
    return !guest_full_;
  }
  void ToWire(Frame frame) override {
    Read(frame);
    if (!compared_) return;
    const OutputPlace place = flows_->PlaceOf(frame);
    FALCON_CHECK(place.flow == 0 || place.slot < flows_->slots());
    flows_->Left(frame);
  }
  void Read(Frame frame) {
    FALCON_CHECK(!frame.empty() && frame.size() <= kMaxFrameBytes);
    last_.assign(frame.begin(), frame.end());
    static_cast<void>(ContentOf(last_));
    static_cast<void>(PortOf(last_));
  }

  bool compared_;
  bool guest_full_ = false;
  Bytes last_;
  std::unique_ptr<FlowTable> flows_;
};

}  // namespace falcon::fuzz
