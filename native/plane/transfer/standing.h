// What a session of state transfer or verification leaves for the next: copies that follow each
// other move a hundred pages each, and to open the memory, to make threads and to look for holes
// takes longer than that.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "fabric/fabric.h"
#include "os/status.h"
#include "pages/digester.h"
#include "pages/guest_memory.h"
#include "pages/page_set.h"
#include "plane/transfer/inbox.h"

namespace falcon {

// Where a target keeps what comes until all of it is there. It is empty when a session begins: of a
// page that the guest here has empty only the blocks that hold something come.
class Beside {
 public:
  Beside() = default;
  Beside(const Beside&) = delete;
  Beside& operator=(const Beside&) = delete;
  ~Beside() { Remove(); }

  // Unless it is there. False: there is no room; with `for_all`, none for a copy of the guest.
  bool Make(const std::string& path, size_t ram_bytes, bool for_all);
  // What of it takes long at the fabric. Errors: those of LockMemory.
  Status Lock(const Fabric& fabric);
  // Room for these pages. Errors: GUEST_MEMORY.
  Status Reserve(const PageSet& pages, const std::function<bool()>& wanted);
  // These pages were written to, and nothing is on its way. They are empty again; where much has
  // come it takes as much room as the guest, and that is given back.
  void EndSession(const PageSet& written);
  // A late source may still write to it, so it belongs to nobody.
  void Remove();

  [[nodiscard]] bool ok() const { return memory_.ok(); }
  [[nodiscard]] const GuestMemory& memory() const { return memory_; }
  [[nodiscard]] const ExposedMemory& exposed() const { return exposed_; }

 private:
  GuestMemory memory_;
  ExposedMemory exposed_;
  PageSet reserved_;
};

// They belong to one session at a time, and change on the threads that it works on.
struct StandingParts {
  // The session was given up, so its peer may still write to what it was lent.
  void GiveUp();

  Inbox inbox;
  GuestMemory memory;  // of the guest here
  std::unique_ptr<Digester> digester;
  Beside beside;

  // Memory and threads, unless they are there. Errors: those of GuestMemory::Open, START_FAILED.
  Status Open(const std::string& ram_path, size_t ram_bytes, int digest_threads);
};

}  // namespace falcon
