// The taps of the VM's NICs as one wire, on which frames carry their NIC (vm/packet/cards.h).
#pragma once

#include <vector>

#include "os/tap.h"
#include "os/unique_fd.h"
#include "plane/plane_types.h"
#include "vm/packet/segment_run.h"

namespace falcon {

class TapWire final : public WireSink {
 public:
  // `taps` outlives the wire. `gso`: as they were opened.
  TapWire(const std::vector<UniqueFd>* taps, bool gso);
  bool Write(Frame frame) override;
  void BeginBurst() override { merges_ = header_bytes_ > 0; }
  bool EndBurst(bool send) override;
  Frame Read() override;

 private:
  bool WriteRun();
  bool WriteNow(Frame frame, GsoHeader header = {});

  const std::vector<UniqueFd>* taps_;
  size_t header_bytes_;
  bool merges_ = false;
  SegmentRun run_;
  size_t next_ = 0;
  std::vector<std::byte> read_, tagged_;
};

}  // namespace falcon
