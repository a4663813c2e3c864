// The taps of the VM's NICs as one wire, on which frames carry their NIC (vm/packet/cards.h).
#pragma once

#include <vector>

#include "os/tap.h"
#include "os/unique_fd.h"
#include "plane/plane_types.h"
#include "vm/lan/source_addresses.h"
#include "vm/packet/datagram_run.h"
#include "vm/packet/segment_run.h"

namespace falcon {

class TapWire final : public WireSink {
 public:
  // `taps` outlives the wire. `gso`: as they were opened.
  TapWire(const std::vector<UniqueFd>* taps, bool gso);
  bool Write(Frame frame) override;
  [[nodiscard]] bool segments() const override { return header_bytes_ > 0; }
  void BeginBurst() override { merges_ = segments(); }
  bool EndBurst(bool send) override;
  Frame Read() override;
  [[nodiscard]] SourceAddresses& sources() { return sources_; }

 private:
  bool AddToRun(Frame frame);
  bool WriteRun();
  bool WriteDatagrams();
  bool WriteLarge(Frame frame, size_t mss);
  // `payload` continues the frame.
  bool WriteNow(Frame frame, GsoHeader header = {}, Frame payload = {});

  const std::vector<UniqueFd>* taps_;
  size_t header_bytes_;
  bool merges_ = false;
  bool merges_datagrams_ = TapsSegmentUdp();
  // At most one of them has frames.
  SegmentRun run_;
  DatagramRun datagrams_;
  SourceAddresses sources_;
  size_t next_ = 0;
  std::vector<std::byte> read_, tagged_, headers_;
};

}  // namespace falcon
