// Another replica's flow table, kept as bytes and updated by its deltas (FlowTable::SaveChanges).
// Nothing is parsed until the state is needed.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <span>
#include <vector>

#include "os/status.h"
#include "vm/flows/state/flow_delta_format.h"

namespace falcon {

class FlowMirror {
 public:
  // Takes the output of one SaveChanges call. One made with `all` replaces everything; any other
  // must follow the one applied last. With FLOW_STATE nothing has changed.
  [[nodiscard]] Status Apply(std::span<const std::byte> changes);
  // Appends what Save would have written at the time of the last delta. Appends nothing, which Load
  // refuses, if there was no delta or the cells do not form a state.
  void Assemble(std::vector<std::byte>* state) const;

 private:
  class Cell {
   public:
    [[nodiscard]] std::span<const std::byte> view() const {
      return std::span(bytes_).subspan(front_);
    }
    // Drops bytes at the front, sets the length, and returns the content.
    std::span<std::byte> Reshape(size_t dropped, size_t length);

   private:
    std::vector<std::byte> bytes_;
    size_t front_ = 0;
  };
  class Assembler;

  // Empty if there is no such cell.
  [[nodiscard]] std::span<const std::byte> Find(uint64_t key) const;
  // Computes what `bytes_` will be. False if an edit is malformed.
  [[nodiscard]] bool CheckEdits(StateReader in, bool all, uint64_t* bytes) const;
  void ApplyEdits(StateReader in);

  std::map<uint64_t, Cell> cells_;
  uint64_t bytes_ = 0;      // as FlowDeltaHeader::max_bytes counts them
  FlowDeltaHeader header_;  // of the last delta
  uint32_t crc_ = 0;
};

}  // namespace falcon
