// Frames for tests, and a table's sink that records what comes out.
#pragma once

#include <vector>

#include "check.h"
#include "sim/native/sim_frames.h"
#include "vm/flows/flow_table.h"
#include "vm/packet/packet.h"

namespace falcon::test {

using namespace sim;

// Keeps every frame that comes out, and checks that each TCP segment among them has right
// checksums.
struct RecordingSink : FlowSink {
  bool guest_full = false;
  bool expect_right_checksums = true;
  std::vector<Bytes> guest, wire;
  size_t at_once = 0;  // of `wire`, those that did not wait
  Nanoseconds busy = 0;
  bool large_frames = false;
  bool wide_windows = false;
  bool responds_slowly = false;

  [[nodiscard]] Nanoseconds GuestBusy() override { return busy; }
  [[nodiscard]] bool TakesLargeFrames(size_t /*card*/) const override { return large_frames; }
  [[nodiscard]] bool AllowsWideWindows() const override { return wide_windows; }
  [[nodiscard]] bool RespondsSlowly() const override { return responds_slowly; }
  bool ToGuest(Frame frame) override {
    if (guest_full) return false;
    Record(frame, &guest);
    return true;
  }
  void ToWire(Frame frame) override { Record(frame, &wire); }
  void ToWireAtOnce(Frame frame) override {
    ++at_once;
    ToWire(frame);
  }
  void Record(Frame frame, std::vector<Bytes>* into) {
    const Packet packet = ParseFrame(frame);
    if (packet.kind == PacketKind::kTcp && expect_right_checksums)
      CHECK(TcpChecksumsAreRight(frame, packet));
    into->emplace_back(frame.begin(), frame.end());
  }
  void Clear() {
    guest.clear();
    wire.clear();
    at_once = 0;
  }
};

}  // namespace falcon::test
