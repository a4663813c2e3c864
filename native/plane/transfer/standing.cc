#include "plane/transfer/standing.h"

#include <unistd.h>

#include <cstring>

#include "os/memory_file.h"

namespace falcon {
namespace {

// So much room is kept: 16 MiB.
constexpr size_t kPagesKept = 4096;

}  // namespace

bool Beside::Make(const std::string& path, size_t ram_bytes, bool for_all) {
  const bool must_move = ok() && NeedsMemfd(memory_.fd(), ram_bytes) && !memory_.HasRoom().ok();
  if (!must_move && memory_.IsFile(path, ram_bytes)) return true;
  Remove();
  unlink(path.c_str());
  if (!GuestMemory::Create(path, ram_bytes, &memory_).ok()) return false;
  reserved_ = PageSet(memory_.pages());
  exposed_ = {memory_.all(), path, nullptr};
  // The last page is written to even if no other is.
  const PageSet none(memory_.pages());
  const bool has_room = !for_all || memory_.HasRoom().ok();
  if (has_room && memory_.Reserve(none, [] { return true; }).ok()) return true;
  Remove();
  return false;
}

Status Beside::Lock(const Fabric& fabric) { return fabric.LockMemory(&exposed_); }

Status Beside::Reserve(const PageSet& pages, const std::function<bool()>& wanted) {
  PageSet missing = pages;
  missing.Subtract(reserved_);
  if (missing.Empty()) return Ok();
  Status status = memory_.Reserve(missing, wanted);
  if (status.ok() && wanted()) reserved_.Unite(missing);
  return status;
}

void Beside::EndSession(const PageSet& written) {
  if (!ok()) return;
  if (reserved_.Count() > kPagesKept) return Remove();
  for (size_t page = written.Next(0); page < written.pages(); page = written.Next(page + 1))
    std::memset(memory_.ram().data() + page * kPageBytes, 0, kPageBytes);
}

void Beside::Remove() {
  if (!ok()) return;
  exposed_ = {};
  unlink(memory_.path().c_str());
  memory_.Close();
}

void StandingParts::GiveUp() {
  beside.Remove();
  inbox.Remove();
}

Status StandingParts::Open(const std::string& ram_path, size_t ram_bytes, int digest_threads) {
  if (!memory.IsFile(ram_path, ram_bytes)) {
    if (Status s = GuestMemory::Open(ram_path, ram_bytes, &memory); !s.ok()) return s;
  }
  return digester != nullptr ? Ok() : Digester::Make({digest_threads}, &digester);
}

}  // namespace falcon
