// What needs a checkpoint of the primary's guest beside the stream: the end of a session, or a
// repair.
//
// A checkpoint has only the pages that are in QEMU's dirty log. A reader that needs others copies
// them from the running guest first. Those that the guest writes meanwhile are in the checkpoint,
// and replace their copies. So nothing else may read the dirty log between the copy and the
// checkpoint.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

#include "os/status.h"
#include "pages/page_set.h"
#include "vm/rings/checkpoint_channel.h"

namespace falcon {

class CheckpointReader {
 public:
  virtual ~CheckpointReader() = default;

  // The guest runs again. No frame has moved since its pause. `zeroed`: the ranges among its pages.
  virtual void Taken(const Checkpoint& checkpoint, std::span<const PageRun> zeroed,
                     Nanoseconds now) = 0;
  // Some of its pages, with the flags of vm/rings/checkpoint_layout.h.
  virtual void Read(std::span<const uint64_t> pages, const std::byte* contents) = 0;
  // All of them were read, or there will be no checkpoint.
  virtual void Ended(const Status& status) = 0;
};

}  // namespace falcon
