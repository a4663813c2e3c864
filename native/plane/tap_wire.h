// The taps of the VM's NICs as one wire, on which frames carry their NIC (vm/packet/cards.h).
#pragma once

#include <vector>

#include "os/unique_fd.h"
#include "plane/plane_types.h"

namespace falcon {

class TapWire final : public WireSink {
 public:
  // `taps` outlives the wire.
  explicit TapWire(const std::vector<UniqueFd>* taps);
  bool Write(Frame frame) override;
  Frame Read() override;

 private:
  const std::vector<UniqueFd>* taps_;
  size_t next_ = 0;
  std::vector<std::byte> read_, tagged_;
};

}  // namespace falcon
