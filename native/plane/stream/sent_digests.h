// Digests of what passive backups hold of each page of memory, so that a dirty page costs only the
// parts that have changed, however large the working set is.
#pragma once

#include <cstddef>
#include <cstdint>

#include "os/mapped_memory.h"
#include "os/prefetch.h"
#include "pages/part_hasher.h"

namespace falcon {

class SentDigests {
 public:
  // A page has as many parts as fit into `budget_bytes`, from one to eight. Each takes 8 bytes once
  // the page has been dirty.
  SentDigests(size_t pages, size_t budget_bytes);

  // Every page counts as changed.
  void Forget();
  [[nodiscard]] bool Has(uint64_t page) const { return page < pages_; }
  void Prefetch(uint64_t page) const {
    PrefetchLine(digests_.data() + page * parts_ * sizeof(uint64_t));
  }
  // Returns the blocks of the parts that differ from the last call for this page. Calls for
  // different pages may run in parallel.
  BlockMask Update(uint64_t page, const std::byte* content);

 private:
  size_t pages_;
  size_t parts_;
  PartHasher hasher_{MakeDigestKey()};
  MappedMemory digests_;
};

}  // namespace falcon
