// falcond's writer of a disk's write-intent file (vm/rings/intent_layout.h). Calls wait for the
// disk: not for the reactor thread.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "os/clock.h"
#include "os/status.h"
#include "os/unique_fd.h"
#include "pages/page_set.h"

namespace falcon {

struct IntentFile {
  std::string path;      // empty: the disk has none
  Nanoseconds term = 0;  // for so long further writes to a region need no fsync
};

class WriteIntents {
 public:
  // A missing file is void. Errors: DISK_FAILED.
  Status Open(const IntentFile& file, size_t disk_bytes);
  // These pages of the disk are about to be written, by a job that began at `now`.
  void Add(PageRun pages, Nanoseconds now);
  // The pages that were added may be written when this succeeds. Errors: DISK_FAILED.
  Status Store();

 private:
  // Returns 0 or an errno.
  int Merge();

  IntentFile file_;
  UniqueFd fd_;  // invalid: the file is void
  size_t region_pages_ = 0;
  std::vector<uint64_t> durable_, wanted_;  // by slot
  bool lacking_ = false;                    // a slot is not durable
};

}  // namespace falcon
