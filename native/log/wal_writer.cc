#include "log/wal_writer.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

#include "log/log_reader.h"
#include "log/storage_io.h"
#include "os/check.h"
#include "os/crc32c.h"

namespace falcon {
namespace {

constexpr uint64_t kBlockBytes = 4096;
constexpr uint64_t kZeroAheadBytes = 128 << 10;
// Larger batches gain less from zeroed blocks than writing the blocks twice costs.
constexpr uint64_t kSmallBatchBytes = 8 << 10;
constexpr uint64_t kSmallBatchesBeforeZeroing = 64;
constexpr uint64_t kUncachedBatchBytes = 64 << 10;
// Attempts to get a spare while one segment fills.
constexpr uint64_t kSpareAttempts = 8;

// Where the log was begun anew, the segments before that place are of the log that it was. They may
// still be there if the process died soon after.
size_t ForsakenPrefix(const std::vector<std::shared_ptr<Segment>>& segments) {
  for (size_t i = 0; i < segments.size(); ++i) {
    const Segment& segment = *segments[i];
    if (segment.in_log)
      return segment.header.after_batch == 0 && segment.header.base_op > 0 ? i : 0;
  }
  return 0;
}

}  // namespace

WalWriter::WalWriter(Storage& storage, const WalOptions& options, ScannedLog&& scanned)
    : storage_(storage),
      options_(options),
      force_(options.force),
      tail_(scanned.tail),
      gathered_(scanned.tail),
      base_(scanned.recovered.base),
      last_batch_(scanned.last_batch),
      next_batch_(scanned.next_batch),
      forced_batch_(scanned.forced_batch),
      scanned_(std::make_unique<ScannedLog>(std::move(scanned))),
      segment_(std::move(scanned_->append_segment)),
      offset_(scanned_->append_offset),
      segments_(std::move(scanned_->segments)),
      spare_(storage, options),
      staging_(static_cast<size_t>(BatchBytes(options.batch_bytes))),
      index_(std::move(scanned_->index)) {
  const auto kept = segments_.begin() + static_cast<ptrdiff_t>(ForsakenPrefix(segments_));
  forsaken_.assign(segments_.begin(), kept);
  segments_.erase(segments_.begin(), kept);
  UpdateSegmentCounters();
}

// A process that died between write and force leaves a batch that is readable and not forced; one
// that died after a force that failed leaves one that only looks forced, because the kernel has
// marked its pages clean. Writing the same bytes again makes the pages dirty, so that this force
// tells the truth.
Status WalWriter::ForceRecovered() {
  const std::shared_ptr<Segment> last = std::move(scanned_->last_segment);
  if (!force_ || last == nullptr || last_batch_ <= forced_batch_) return Ok();
  std::vector<std::byte> batch(static_cast<size_t>(scanned_->last_bytes));
  const int64_t got = ReadFully(storage_, last->handle, batch, scanned_->last_offset);
  if (got < 0) return {"WAL_READ", ErrnoText("read " + last->path, static_cast<int>(-got))};
  batch.resize(static_cast<size_t>(got));
  const int written = WriteFully(storage_, last->handle, batch, scanned_->last_offset);
  if (written < 0) return WriteError("write", last->path, -written);
  return ForceSegments();
}

Status WalWriter::ForceSegments() {
  for (const auto& segment : segments_) {
    if (!segment->in_log) continue;
    if (Status status = ForceSegment(*segment); !status.ok()) return status;
  }
  // A log that was begun anew has no batch yet.
  forced_batch_ = std::max(forced_batch_, last_batch_);
  if (segment_ != nullptr) WriteMark();
  return Ok();
}

// For batches that were written without a force, of which the page cache has the only copy. It may
// have dropped them since their force failed, so each is checked.
Status WalWriter::Rewrite(const Segment& segment) {
  FileWindow window(storage_, segment.handle);
  int written =
      WriteFully(storage_, segment.handle, std::as_bytes(std::span(&segment.header, 1)), 0);
  for (uint64_t at = kSegmentHeaderBytes; written == 0 && at < segment.written_until;) {
    auto header = ReadBatchHeader(window.Get(at, kWalAlignment), segment.header.salt);
    const auto batch = window.Get(at, header ? BatchBytes(header->payload_bytes) : 0);
    if (!header || header->number < segment.number ||
        CheckBatch(batch, segment.header.salt, &*header) != nullptr)
      return {"WAL_FAILED", segment.path + " has lost the batch at " + std::to_string(at)};
    written = WriteFully(storage_, segment.handle, batch, at);
    at += batch.size();
  }
  return written < 0 ? WriteError("write", segment.path, -written) : Ok();
}

Status WalWriter::ForceSegment(Segment& segment) {
  if (Status status = segment.force_failed ? Rewrite(segment) : Ok(); !status.ok()) return status;
  const int forced = storage_.Force(segment.handle);
  segment.force_failed = forced < 0;
  if (forced < 0) return WriteError("force", segment.path, -forced);
  forces_.fetch_add(1, std::memory_order_relaxed);
  return Ok();
}

Status WalWriter::SetForce(bool force, bool* done) {
  *done = true;
  if (force == force_) return Ok();
  if (force) {
    for (const auto& segment : segments_) {
      if (!segment->in_log || segment == segment_ || segment->number < forcing_) continue;
      forcing_ = segment->number + 1;
      *done = false;
      return ForceSegment(*segment);
    }
    // Most of it is on disk by now.
    if (Status status = ForceSegments(); !status.ok()) return status;
    const int forced = storage_.ForceDirectory(options_.directory);
    if (forced < 0) return WriteError("force", options_.directory, -forced);
  }
  forcing_ = 0;
  force_ = force;
  return Ok();
}

bool WalWriter::Gather(std::span<const std::byte> entry) {
  const EntryHeader header = ReadEntryHeader(entry);
  FALCON_CHECK(header.magic == kEntryMagic && entry.size() == EntryBytes(header.payload_length));
  if (payload_bytes_ + entry.size() > options_.batch_bytes) {
    FALCON_CHECK(entries_ > 0);
    return false;
  }
  if (header.op != gathered_.op + 1) {
    FALCON_CHECK(header.op > base_.op && header.op <= gathered_.op);
    if (entries_ > 0) return false;
    cut_ = CutTo(header.op - 1);
    if (!cut_.ok()) return false;
  }
  FALCON_CHECK(header.previous == gathered_.checksum && header.view >= gathered_.view);
  std::memcpy(staging_.data() + sizeof(BatchHeader) + payload_bytes_, entry.data(), entry.size());
  if (entries_ == 0) first_op_ = header.op;
  payload_bytes_ += entry.size();
  ++entries_;
  gathered_ = {.op = header.op, .view = header.view, .checksum = header.checksum};
  return true;
}

// Nothing is written: the next batch begins with op + 1, and that is the cut.
Status WalWriter::CutTo(Op op) {
  if (op == base_.op) {
    gathered_ = base_;
    return Ok();
  }
  Run run;
  {
    const std::lock_guard lock(index_mutex_);
    run = index_.Find(op);
  }
  return ReadPosition(run, op, &gathered_);
}

// One rename makes the new log the log: a scan passes by all segments in front of one that follows
// batch 0. What they hold goes when it is in nobody's way. A segment that nothing was written into
// has the number of the next batch: the new one takes another, or it would take its place under the
// name that is removed then.
Status WalWriter::Rebase(const LogPosition& base) {
  FALCON_CHECK(entries_ == 0 && base.op > 0 && base.view > 0);
  tail_ = gathered_ = base;
  last_batch_ = 0;
  if (segment_ != nullptr && segment_->number == next_batch_) ++next_batch_;
  if (Status status = BeginSegment(); !status.ok()) return status;
  forsaken_.insert(forsaken_.end(), segments_.begin(), segments_.end() - 1);
  segments_ = {segment_};
  const std::lock_guard lock(index_mutex_);
  base_ = base;
  index_.Reset(base.op);
  return Ok();
}

Status WalWriter::WriteBatch() {
  if (!cut_.ok()) return {"WAL_FAILED", "cut: " + cut_.detail()};
  FALCON_CHECK(entries_ > 0);
  const uint64_t bytes = BatchBytes(payload_bytes_);
  const Status room = EnsureRoom(bytes);
  if (!room.ok()) return room;

  BatchHeader header{};
  const size_t used = sizeof header + payload_bytes_;
  header.payload_bytes = static_cast<uint32_t>(payload_bytes_);
  header.payload_checksum = Crc32c(staging_.bytes().subspan(sizeof header, payload_bytes_));
  header.entries = entries_;
  header.number = next_batch_;
  header.first_op = first_op_;
  header.durable_batch = forced_batch_;
  Seal(&header, segment_->header.salt);
  std::memcpy(staging_.data(), &header, sizeof header);
  std::memset(staging_.data() + used, 0, static_cast<size_t>(bytes) - used);

  const int written = WriteAtEnd(staging_.bytes().first(static_cast<size_t>(bytes)));
  if (written < 0) return WriteError("write", segment_->path, -written);
  if (force_) {
    if (Status status = ZeroAhead(bytes); !status.ok()) return status;
    const int forced = storage_.Force(segment_->handle);
    if (forced < 0) return WriteError("force", segment_->path, -forced);
    forced_batch_ = next_batch_;
    WriteMark();
    forces_.fetch_add(1, std::memory_order_relaxed);
  }
  {
    const std::lock_guard lock(index_mutex_);
    index_.Add(segment_, offset_, bytes, first_op_, gathered_.op);
  }
  segment_->lowest_op = std::min(segment_->lowest_op, first_op_);
  tail_ = gathered_;
  last_batch_ = next_batch_++;
  offset_ += bytes;
  segment_->written_until = offset_;
  batches_.fetch_add(1, std::memory_order_relaxed);
  entries_written_.fetch_add(entries_, std::memory_order_relaxed);
  bytes_.fetch_add(bytes, std::memory_order_relaxed);
  payload_bytes_ = 0;
  entries_ = 0;
  return Ok();
}

// The whole blocks of a large batch bypass the page cache if they are fsynced at once: the log is
// seldom read. If that write fails, a buffered one repeats it and reports the error. 0 or -errno.
int WalWriter::WriteAtEnd(std::span<const std::byte> batch) {
  const Storage::Handle handle = segment_->handle;
  if (force_ && batch.size() >= kUncachedBatchBytes) {
    const size_t head = (kBlockBytes - offset_ % kBlockBytes) % kBlockBytes;
    const size_t tail = batch.size() - (batch.size() - head) % kBlockBytes;
    if (storage_.WriteUncached(handle, batch.subspan(head, tail - head), offset_ + head)) {
      const int written = WriteFully(storage_, handle, batch.first(head), offset_);
      if (written < 0) return written;
      return WriteFully(storage_, handle, batch.subspan(tail), offset_ + tail);
    }
  }
  return WriteFully(storage_, handle, batch, offset_);
}

// The first write to a preallocated block changes the file's extents, and fdatasync has to write
// that metadata too. Writing the zeros that the next blocks already read as pays that once for many
// batches. One write per block keeps the page cache from making a large folio of them, which each
// batch would dirty whole.
Status WalWriter::ZeroAhead(uint64_t batch_bytes) {
  static constexpr std::array<std::byte, kBlockBytes> kZeros{};
  const uint64_t end = offset_ + batch_bytes;
  small_batches_ = batch_bytes <= kSmallBatchBytes ? small_batches_ + 1 : 0;
  if (small_batches_ < kSmallBatchesBeforeZeroing || end <= zeroed_until_) return Ok();
  const uint64_t from = (end + kBlockBytes - 1) / kBlockBytes * kBlockBytes;
  zeroed_until_ = std::min(from + kZeroAheadBytes, segment_->header.segment_bytes);
  for (uint64_t at = from; at + kBlockBytes <= zeroed_until_; at += kBlockBytes) {
    const int written = WriteFully(storage_, segment_->handle, kZeros, at);
    if (written < 0) return WriteError("write", segment_->path, -written);
  }
  return Ok();
}

// The mark is a hint that later scans use to tell damage from a torn tail. It reaches the disk with
// the next force, and the next batch carries it too; so a failure to write it loses nothing and
// decides nothing.
void WalWriter::WriteMark() {
  std::array<std::byte, kWalAlignment> sector{};
  const DurableMark mark = MakeMark(forced_batch_);
  std::memcpy(sector.data(), &mark, sizeof mark);
  const size_t slot = (segment_->newest_mark_slot + 1) % kMarkSlots;
  segment_->newest_mark_slot = slot;
  (void)WriteFully(storage_, segment_->handle, sector, MarkOffset(slot));
}

Status WalWriter::EnsureRoom(uint64_t bytes) {
  if (segment_ != nullptr && offset_ + bytes <= segment_->header.segment_bytes) return Ok();
  return BeginSegment();
}

Status WalWriter::BeginSegment() {
  SegmentHeader header{};
  header.version = kSegmentVersion;
  header.salt = options_.salt;
  header.segment_bytes = options_.segment_bytes;
  header.first_batch = next_batch_;
  header.after_batch = last_batch_;
  header.base_op = tail_.op;
  header.base_view = tail_.view;
  header.base_checksum = tail_.checksum;
  header.node = options_.node;
  header.cluster_hash = ClusterHash(options_.cluster);
  const size_t text = std::min(options_.cluster.size(), kClusterTextBytes);
  std::memcpy(header.cluster, options_.cluster.data(), text);
  Seal(&header);
  if (Status status = PrepareSpare(true); !status.ok()) return status;
  if (Status status = spare_.Install(header, force_, &segment_); !status.ok()) return status;
  offset_ = kSegmentHeaderBytes;
  zeroed_until_ = spare_due_at_ = 0;
  segments_.push_back(segment_);
  UpdateSegmentCounters();
  return Ok();
}

// A failure matters only once the segment is full, and BeginSegment reports it then.
void WalWriter::PrepareSpareIfDue() {
  if (spare_.ready() || offset_ < spare_due_at_) return;
  spare_due_at_ = offset_ + options_.segment_bytes / kSpareAttempts;
  (void)PrepareSpare(offset_ >= options_.segment_bytes / 2);
}

// The log prefers reuse to the volume's last room, which the VM's disks may need. The segment
// before the current one is kept until `needed_soon`, for a backup that lags a little.
Status WalWriter::PrepareSpare(bool needed_soon) {
  if (spare_.ready()) return Ok();
  if (Status status = spare_.UndoInstall(); !status.ok()) return status;
  const uint64_t room = storage_.FreeBytes(options_.directory) / options_.segment_bytes;
  // A quota may refuse what the volume has.
  Status allocated =
      room >= 2 ? spare_.Allocate() : WriteError("extend", options_.directory, ENOSPC);
  if (allocated.ok()) return allocated;
  if (spare_.Exists()) return spare_.Zero();
  const size_t count = ReleasablePrefix(hard_floor_);
  Status released;
  if (!forsaken_.empty()) {
    released = DisposeOfFirst(&forsaken_, Disposal::kReuse);
  } else if (count > 0 && (needed_soon || count + 1 < segments_.size())) {
    released = ReleasePrefix(count, Disposal::kReuse);
  } else {
    return room == 1 && (needed_soon || segments_.size() == 1) ? spare_.Allocate() : allocated;
  }
  if (!released.ok()) return released;
  // An earlier attempt may have disposed of that file already.
  return spare_.Exists() ? spare_.Zero() : PrepareSpare(needed_soon);
}

// How many leading segments can go at once, at least; 0: none. What is left must start at an entry
// below which the log was never cut afterwards, so that a scan finds the log's start in one
// segment's header.
size_t WalWriter::ReleasablePrefix(Op floor) const {
  for (size_t count = 1; count < segments_.size(); ++count) {
    const Segment& first = *segments_[count];
    if (!first.in_log) continue;
    if (first.header.base_op >= floor) return 0;
    const bool cut_below = std::any_of(
        segments_.begin() + static_cast<ptrdiff_t>(count), segments_.end(),
        [&](const auto& segment) { return segment->lowest_op <= first.header.base_op; });
    if (!cut_below) return count;
  }
  return 0;
}

Status WalWriter::ReleaseSegments(Op needed, Op hard_floor) {
  hard_floor_ = hard_floor;
  // All of them are gone before the segment that tells a scan to pass them by may go.
  if (!forsaken_.empty()) return DisposeOfFirst(&forsaken_, Disposal::kRemove);
  const uint64_t patience = options_.retain_bytes / 4 + 2 * options_.segment_bytes;
  while (disk_bytes_.load(std::memory_order_relaxed) > options_.retain_bytes) {
    const bool patient =
        disk_bytes_.load(std::memory_order_relaxed) <= options_.retain_bytes + patience;
    const size_t count = ReleasablePrefix(patient ? std::min(needed, hard_floor) : hard_floor);
    if (count == 0) return Ok();
    if (Status status = ReleasePrefix(count, Disposal::kRemove); !status.ok()) return status;
  }
  return Ok();
}

Status WalWriter::ReleasePrefix(size_t count, Disposal disposal) {
  {
    const std::lock_guard lock(index_mutex_);
    base_ = segments_[count]->base();
    index_.Release(base_.op);
  }
  // Oldest first, each made sure before the next, so that a crash never leaves a hole.
  for (size_t removed = 0; removed < count; ++removed) {
    if (Status status = DisposeOfFirst(&segments_, disposal); !status.ok()) return status;
  }
  return Ok();
}

Status WalWriter::DisposeOfFirst(std::vector<std::shared_ptr<Segment>>* segments,
                                 Disposal disposal) {
  Segment& segment = *segments->front();
  // If the directory's force fails it stays listed, while its file may become another segment.
  segment.in_log = false;
  int result = disposal == Disposal::kReuse ? storage_.Rename(segment.path, spare_.path())
                                            : storage_.Remove(segment.path);
  if (result < 0 && result != -ENOENT) return WriteError("release", segment.path, -result);
  result = force_ ? storage_.ForceDirectory(options_.directory) : 0;
  if (result < 0) return WriteError("force", options_.directory, -result);
  segments->erase(segments->begin());
  UpdateSegmentCounters();
  return Ok();
}

LogPosition WalWriter::base() const {
  const std::lock_guard lock(index_mutex_);
  return base_;
}

Status WalWriter::Read(Op from, Op until, size_t max_bytes, std::vector<std::byte>* scratch,
                       std::vector<std::byte>* into) {
  into->clear();
  Op next = from;
  uint64_t cuts = 0;
  while (true) {
    Run run;
    {
      const std::lock_guard lock(index_mutex_);
      if (next <= index_.base_op()) {
        if (next != from) return Ok();  // released while it was read
        return {"WAL_RELEASED", "op " + std::to_string(from) + " is older than op " +
                                    std::to_string(index_.base_op() + 1)};
      }
      if (next != from && index_.cuts() != cuts) {
        // What was copied may have been cut meanwhile: begin again with the log as it is now.
        into->clear();
        next = from;
      }
      cuts = index_.cuts();
      if (next >= until || next > index_.last_op()) return Ok();
      run = index_.Find(next);
    }
    const Op wanted = next;
    const Status status = ReadRun(run, wanted, until, max_bytes, scratch, into, &next);
    if (wanted <= base().op) {
      // The file may have been reused while it was read.
      into->clear();
      next = from;
      continue;
    }
    if (!status.ok()) return status;
    const bool full = next <= run.last_op && next < until;
    if (full) return Ok();
  }
}

void WalWriter::UpdateSegmentCounters() {
  uint64_t bytes = 0;
  for (const auto& segment : segments_) bytes += segment->bytes;
  for (const auto& segment : forsaken_) bytes += segment->bytes;
  segment_count_.store(segments_.size() + forsaken_.size(), std::memory_order_relaxed);
  disk_bytes_.store(bytes, std::memory_order_relaxed);
}

Wal::Counters WalWriter::counters() const {
  return {.batches = batches_.load(std::memory_order_relaxed),
          .entries = entries_written_.load(std::memory_order_relaxed),
          .bytes = bytes_.load(std::memory_order_relaxed),
          .forces = forces_.load(std::memory_order_relaxed),
          .segments = segment_count_.load(std::memory_order_relaxed),
          .disk_bytes = disk_bytes_.load(std::memory_order_relaxed),
          .written_segments = static_cast<double>(bytes_.load(std::memory_order_relaxed)) /
                              static_cast<double>(options_.segment_bytes)};
}

}  // namespace falcon
