#include "plane/transfer/transfer_parts.h"

#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "fabric/grant.h"
#include "os/crc32c.h"
#include "os/memory_file.h"
#include "os/unique_fd.h"
#include "pages/file_io.h"
#include "plane/transfer/refinement.h"

namespace falcon {

RoundMark MakeRoundMark(uint64_t session, uint32_t round) {
  RoundMark mark{session, round, 0};
  mark.checksum = Crc32c(std::as_bytes(std::span(&mark, 1)).first(offsetof(RoundMark, checksum)));
  return mark;
}

size_t SourceInboxBytes(size_t pages, size_t piece_bytes) {
  return std::max(std::min(PageSet::MostBytes(pages) + pages * sizeof(Digest), piece_bytes),
                  PageSet::MostBytes(pages) + std::min(pages, kRefinedMax) * sizeof(BlockDigests));
}

size_t TargetInboxBytes(size_t pages) {
  static_assert(kCopiesMax * sizeof(PageCopy) < kStateBytesMax / 2);
  static_assert(sizeof(PagesRecord) <= sizeof(StateRecord));
  return 2 * PageSet::MostBytes(pages) + sizeof(StateRecord) + kStateBytesMax;
}

size_t TransferOptions::state_bytes() const { return kStateBytesMax + video_bytes; }

size_t TransferOptions::pages() const {
  size_t pages = ram_bytes / kPageBytes;
  for (const DiskPlace& disk : disks) pages += disk.bytes / kPageBytes;
  return pages;
}

std::vector<DiskJournal::Disk> TransferOptions::JournaledFiles() const {
  std::vector<DiskJournal::Disk> files;
  files.reserve(disks.size() + 1);
  for (const DiskPlace& disk : disks) files.push_back({disk.path, disk.bytes, disk.intents});
  if (variables.bytes > 0) files.push_back(variables);
  return files;
}

RegionId TransferOptions::SourceInbox() const {
  if (source) return static_cast<RegionId>(kInboxRegion + lane);
  // Attach refuses a grant that is malformed, or of the log's region.
  return std::max(GrantedRegion(grant), kInboxRegion);
}

void TransferBases::Begin(PeerId peer, size_t pages, PageSet resident) {
  const auto destroy = [aside = aside_](TransferBase* unused) {
    std::unique_ptr<TransferBase> base(unused);
    if (aside != nullptr && base->changed.parts() + base->resident.parts() > kStepParts)
      aside->Destroy(std::move(base));
  };
  bases_[peer] = std::shared_ptr<TransferBase>(new TransferBase, destroy);
  bases_[peer]->changed = PageSet(pages);
  bases_[peer]->resident = std::move(resident);
}

void TransferBases::Restore(PeerId peer, size_t pages) {
  // Every base knows the same of this guest, and a search takes as long as its memory is large.
  PageSet resident;
  for (const auto& base : bases_) {
    if (base != nullptr && base->changed.pages() == pages && resident.pages() == 0)
      resident = base->resident;
  }
  Begin(peer, pages, std::move(resident));
}

void TransferBases::Add(PeerId peer, const PageSet& changed) {
  TransferBase* base = bases_[peer].get();
  if (base != nullptr && base->changed.pages() == changed.pages()) base->changed.Unite(changed);
}

void TransferBases::Forget(PeerId peer) { bases_[peer].reset(); }

void TransferBases::ForgetAll() {
  for (auto& base : bases_) base.reset();
}

void TransferBases::Changed(const PageSet& pages) {
  for (auto& base : bases_) {
    if (base == nullptr || base->changed.pages() != pages.pages()) continue;
    base->changed.Unite(pages);
    if (base->resident.pages() > 0) base->resident.UnitePart(pages, 0);
  }
}

const TransferBase* TransferBases::Since(PeerId peer) const { return bases_[peer].get(); }

Status ReadFile(const std::string& path, size_t most, std::vector<std::byte>* into) {
  const UniqueFd fd = OpenMemoryFile(path, O_RDONLY);
  if (!fd.valid()) return {"SYNC_MEMORY", ErrnoText("open " + path, errno)};
  struct stat status {};
  if (fstat(fd.get(), &status) != 0) return {"SYNC_MEMORY", ErrnoText("stat " + path, errno)};
  // Room for what is there, and no more: the guest stands still meanwhile.
  if (status.st_size < 0 || static_cast<uint64_t>(status.st_size) > most)
    return {"SYNC_MEMORY", path + " is too long"};
  into->resize(static_cast<size_t>(status.st_size));
  if (const int error = ReadOrWriteAll(pread, fd.get(), 0, std::span(*into)))
    return {"SYNC_MEMORY", ErrnoText("read " + path, error)};
  return Ok();
}

Status WriteFile(const std::string& path, std::span<const std::byte> bytes) {
  const UniqueFd fd = OpenMemoryFile(path, O_WRONLY | O_CREAT | O_TRUNC);
  if (!fd.valid()) return {"SYNC_MEMORY", ErrnoText("open " + path, errno)};
  if (const int error = ReadOrWriteAll(pwrite, fd.get(), 0, bytes))
    return {"SYNC_MEMORY", ErrnoText("write " + path, error)};
  return Ok();
}

std::array<uint64_t, kTransferNumbers> NumbersOf(const RoundFigures& f) {
  const auto ns = [](Nanoseconds span) { return static_cast<uint64_t>(span); };
  return {f.pages,    f.equal,      f.sent,     f.found,      f.partial, f.bytes,
          f.overhead, ns(f.digest), ns(f.wait), ns(f.refine), ns(f.move)};
}

}  // namespace falcon
