// The contents of some pages of the guest here, of its memory and its disks.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <vector>

#include "os/aside.h"
#include "pages/guest_memory.h"
#include "plane/transfer/transfer.h"

namespace falcon {

class GuestPages {
 public:
  // Begins to read the disks. `memory` is that of `session`. `runs`: the guest does, so its memory
  // is copied too.
  GuestPages(const TransferOptions& session, std::shared_ptr<GuestMemory> memory,
             const PageSet& pages, bool runs, Aside* aside);

  // Does a bounded part of the work, and adds it to *done. Errors: DISK_FAILED.
  Status Step(int* done);
  [[nodiscard]] bool ready() const { return ready_; }
  // Ascending.
  [[nodiscard]] std::span<const uint64_t> numbers() const { return numbers_; }
  // When ready().
  [[nodiscard]] const std::byte* At(size_t index) const;

 private:
  // The other thread's until it is done, also after this object has gone.
  struct DiskWork {
    Status Read();

    std::vector<DiskPlace> places;
    std::vector<uint64_t> pages;  // counted through all disks
    std::vector<std::byte> contents;
    Status status;
  };

  std::shared_ptr<GuestMemory> memory_;
  std::vector<uint64_t> numbers_;
  size_t of_memory_ = 0;
  size_t to_copy_ = 0;
  std::vector<std::byte> copied_;
  std::shared_ptr<DiskWork> disks_;  // null: no page is of a disk
  AsideTicket reading_;
  bool ready_ = false;
};

}  // namespace falcon
