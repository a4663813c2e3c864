// The side whose disks become copies.
#include <cstring>
#include <filesystem>
#include <utility>

#include "os/bytes.h"
#include "pages/device_state.h"
#include "pages/packed_pages.h"
#include "pages/page_stage.h"
#include "plane/transfer/disk_exchange.h"
#include "plane/transfer/disk_windows.h"
#include "plane/transfer/transfer_parts.h"

namespace falcon {
namespace {

constexpr size_t kUnforcedMax = 64 << 20;
// A record of the journal is built in memory.
constexpr size_t kJournaledPagesMax = (256 << 20) / kPageBytes;

// Where the image's room cannot be reserved, it may grow by as much as the record takes.
bool JournalFits(const std::string& path, size_t pages) {
  if (path.empty() || pages > kJournaledPagesMax) return false;
  std::error_code error;
  const auto room = std::filesystem::space(std::filesystem::path(path).parent_path(), error);
  return !error && room.available >= 2 * (pages + 1) * (kPageBytes + sizeof(uint64_t));
}

}  // namespace

std::unique_ptr<DiskTarget> DiskTarget::Make(const TransferOptions& options, Aside* aside,
                                             InboxWriter* writer) {
  if (options.disks.empty()) return nullptr;
  const DiskSession session{options.session, aside, &options.parts->inbox, writer, options.key};
  auto target = std::make_unique<DiskTarget>(session, options.disks);
  if (options.beside_path.empty()) target->ReadAnew();
  target->UseJournal(options);
  return target;
}

DiskTarget::DiskTarget(const DiskSession& session, std::vector<DiskPlace> places)
    : session_(session),
      places_(std::move(places)),
      disks_(places_.size()),
      changed_(NoPages(places_)),
      hasher_(session.key) {}

void DiskTarget::UseJournal(const TransferOptions& options) {
  journal_path_ = options.journal_path;
  journaled_ = options.JournaledFiles();
}

void DiskTarget::AddVariables(std::span<const std::byte> state) {
  if (journaled_.size() <= places_.size()) return;
  for (const std::byte* page : VariablesOf(state, journaled_.back().bytes / kPageBytes))
    Append(&variables_, {page, kPageBytes});
}

void DiskTarget::Since(std::shared_ptr<const PageSet> guest, size_t first) {
  ungathered_.AddPages(std::move(guest), first);
  since_ = true;
}

void DiskTarget::Since(std::span<const std::byte> extents) {
  ungathered_.AddExtents(extents);
  since_ = true;
}

Status DiskTarget::Open() {
  if (Status s = OpenImages(places_, &images_); !s.ok()) return s;
  for (size_t disk = 0; disk < disks_.size(); ++disk) {
    if (Status s = disks_[disk].Open(&images_[disk], places_[disk].beside); !s.ok()) return s;
    if (anew_) {
      // Pages that compare equal are not written, and may be in the page cache only. If this fails
      // they are dropped, and differ.
      (void)images_[disk].Force();
      images_[disk].Forget(0, images_[disk].pages());
    }
    if (since_) continue;
    if (Status s = images_[disk].UsedPages(&changed_[disk]); !s.ok()) return s;
  }
  return Ok();
}

Status DiskTarget::Apply(Nanoseconds now, bool* done) {
  if (!applies_) {
    applies_ = true;
    aside_does_ =
        session_.aside->Do([this] { failure_ = IsAtomic() ? ReadStaged() : PutInPlace(); });
  }
  *done = aside_does_.done();
  if (*done && (batch_ != nullptr || journal_ != nullptr)) *done = PutThroughJournal(now);
  return *done ? failure_ : Ok();
}

size_t DiskTarget::StagedPages() const {
  size_t pages = 0;
  for (const DiskStage& disk : disks_) pages += disk.staged_pages();
  return pages;
}

bool DiskTarget::IsAtomic() const {
  return !journal_path_.empty() && journal_fits_ && std::ranges::all_of(disks_, &DiskStage::stages);
}

// Aside.
Status DiskTarget::ReadStaged() {
  DiskBatch batch;
  size_t first = 0;
  for (const DiskStage& disk : disks_) {
    if (Status s = disk.AppendTo(&batch, first); !s.ok()) return s;
    first += disk.pages();
  }
  if (Status s = AppendVariables(&batch, first); !s.ok()) return s;
  if (batch.pages.empty()) return Ok();
  batch_ = std::make_shared<DiskBatch>(std::move(batch));
  return Ok();
}

// The pages that differ from the file. `first`: the number of its page 0.
Status DiskTarget::AppendVariables(DiskBatch* batch, size_t first) const {
  if (variables_.empty()) return Ok();
  DiskImage file;
  std::vector<std::byte> stored(variables_.size());
  if (Status s = DiskImage::Open(journaled_.back().path, &file, kPageBytes); !s.ok()) return s;
  if (file.pages() * kPageBytes < stored.size())
    return {"DISK_FAILED", file.path() + " is smaller than the VM's UEFI variables"};
  if (Status s = file.Read(0, stored); !s.ok()) return s;
  for (size_t at = 0; at < stored.size(); at += kPageBytes) {
    if (std::memcmp(&stored[at], &variables_[at], kPageBytes) == 0) continue;
    batch->pages.push_back(first + at / kPageBytes);
    Append(&batch->contents, std::span(variables_).subspan(at, kPageBytes));
  }
  return Ok();
}

// True once the images have the batch, and the journal is gone.
bool DiskTarget::PutThroughJournal(Nanoseconds now) {
  if (journal_ == nullptr) {
    journal_ = std::make_unique<JournalWriter>(journal_path_, journaled_, session_.aside);
    batch_->began = now;
    journal_->Start(std::exchange(batch_, nullptr), JournalWriter::Then::kRemove);
  }
  retried_error_ = journal_->Poll(now);
  return journal_->idle();
}

// Aside.
Status DiskTarget::PutInPlace() {
  for (DiskStage& disk : disks_) {
    if (Status s = disk.Apply(); !s.ok()) return s;
  }
  return Ok();
}

Status DiskTarget::Step(size_t max_bytes, int* done) {
  if (!ungathered_.empty()) {
    ++*done;
    if (!ungathered_.Step(&changed_)) return Ok();
  }
  if (!session_.writer->posted()) {
    if (Status s = session_.writer->Step(max_bytes, done); !s.ok()) return s;
  }
  if (works_) {
    if (!aside_does_.done() || !session_.writer->idle()) return Ok();
    works_ = false;
    ++*done;
    if (!failure_.ok()) return failure_;
    session_.writer->Start(session_.session, InboxKind::kDiskAnswer, ++answered_,
                           std::move(answer_));
    return session_.writer->Step(max_bytes, done);
  }
  for (const InboxKind kind : {InboxKind::kDiskBatch, InboxKind::kDiskAsk, InboxKind::kDiskPages}) {
    std::optional<std::span<const std::byte>> bytes;
    const Status taken = session_.inbox->Take(session_.session, kind, answered_ + 1, &bytes);
    if (!taken.ok()) return taken;
    if (!bytes.has_value()) continue;
    if (Status s = TakeQuestions(kind, *bytes); !s.ok()) return s;
    ++*done;
    works_ = true;
    const bool still = questions_.front().record.still != 0;
    // The source's guest stands still since just before: that moment is told, and none after it.
    if (!still) {
      progress_.Advance(questions_.size());
    } else if (!still_) {
      progress_.TellNow();
    }
    still_ = still;
    // The source writes the next only when it has the answer.
    aside_does_ =
        session_.aside->Do([this, kind] { failure_ = Work(kind == InboxKind::kDiskBatch); });
    break;
  }
  return Ok();
}

Status DiskTarget::TakeQuestions(InboxKind kind, std::span<const std::byte> bytes) {
  questions_.clear();
  if (kind != InboxKind::kDiskBatch) return TakeQuestion(kind, bytes);
  do {
    std::span<const std::byte> question;
    if (questions_.size() > 3 * kBatchWindows || !TakeItem(&bytes, &kind, &question))
      return {"SYNC_PEER", "a batch of questions about disks is malformed"};
    if (Status s = TakeQuestion(kind, question); !s.ok()) return s;
  } while (!bytes.empty());
  return Ok();
}

Status DiskTarget::TakeQuestion(InboxKind kind, std::span<const std::byte> bytes) {
  DiskRecord record{};
  if (bytes.size() < sizeof record) return {"SYNC_PEER", "a question about a disk is cut"};
  std::memcpy(&record, bytes.data(), sizeof record);
  questions_.push_back({kind, record, bytes.subspan(sizeof record)});
  return Ok();
}

// Aside.
Status DiskTarget::Work(bool batch) {
  answer_.clear();
  const Question& first = questions_.front();
  if (!batch && first.kind == InboxKind::kDiskAsk && first.record.window == kWhichWindows)
    return ListWindows(static_cast<DiskAdds>(first.record.adds));
  std::vector<std::pair<DiskRecord, PageSet>> asked;
  size_t asked_pages = 0;
  for (const Question& question : questions_) {
    const DiskRecord& record = question.record;
    if (record.disk >= disks_.size() || record.window >= Windows(disks_[record.disk].pages()))
      return {"SYNC_PEER", "a question is about no part of a disk"};
    if (question.kind == InboxKind::kDiskPages) {
      if (Status s = TakePages(record, question.content); !s.ok()) return s;
      continue;
    }
    PageSet& pages = asked.emplace_back(record, PageSet(kWindowPages)).second;
    if (Status s = FindPages(question, &pages); !s.ok()) return s;
    asked_pages += pages.Count();
  }
  std::vector<std::vector<std::byte>> answers(asked.size());
  ForEachWindow(asked.size(), asked_pages, hurries_.load(std::memory_order_relaxed),
                [&](size_t at) { answers[at] = DigestWindow(asked[at].first, asked[at].second); });
  for (const std::vector<std::byte>& answer : answers) {
    if (batch) AppendItem(&answer_, InboxKind::kDiskAnswer, answer.size());
    Append(&answer_, answer);
  }
  return Ok();
}

Status DiskTarget::ListWindows(DiskAdds adds) {
  in_use_.resize(images_.size());
  for (size_t disk = 0; disk < images_.size() && adds == DiskAdds::kUsed; ++disk) {
    if (Status s = images_[disk].UsedPages(&in_use_[disk]); !s.ok()) return s;
  }
  for (const PageSet& pages : adds == DiskAdds::kUsed ? in_use_ : changed_)
    WindowsOf(pages).AppendTo(&answer_, SetFormat::kBitmap);
  return Ok();
}

// Those that are asked for, and those that this side adds.
Status DiskTarget::FindPages(const Question& question, PageSet* pages) const {
  const DiskRecord& record = question.record;
  if (!pages->Load(question.content).ok() ||
      !Fits(*pages, disks_[record.disk].pages(), record.window))
    return {"SYNC_PEER", "a question is about pages that a disk does not have"};
  const auto adds = static_cast<DiskAdds>(record.adds);
  if (adds == DiskAdds::kChanged) pages->Unite(InWindow(changed_[record.disk], record.window));
  if (adds == DiskAdds::kUsed && record.disk < in_use_.size())
    pages->Unite(InWindow(in_use_[record.disk], record.window));
  return Ok();
}

std::vector<std::byte> DiskTarget::DigestWindow(const DiskRecord& record,
                                                const PageSet& pages) const {
  const DiskStage& disk = disks_[record.disk];
  if (static_cast<DiskAdds>(record.adds) == DiskAdds::kUsed)
    disk.Forget(record.window * kWindowPages, kWindowPages);
  std::vector<Digest> digests;
  if (!DigestPages(disk, record.window, pages, hasher_, &digests).ok()) {
    // An unreadable page counts as different. Writing it makes the disk take another sector.
    digests.clear();
    for (size_t page = pages.Next(0); page < kWindowPages; page = pages.Next(page + 1)) {
      PageSet one(kWindowPages);
      one.Set(page);
      if (!DigestPages(disk, record.window, one, hasher_, &digests).ok())
        std::memset(&digests.emplace_back(), 0xFF, sizeof(Digest));
    }
  }
  std::vector<std::byte> answer;
  pages.AppendTo(&answer, SetFormat::kBitmap);
  Append(&answer, std::as_bytes(std::span(digests)));
  return answer;
}

Status DiskTarget::TakePages(const DiskRecord& record, std::span<const std::byte> content) {
  DiskStage& disk = disks_[record.disk];
  PageSet pages(kWindowPages);
  if (content.size() < kSetBytes || !pages.Load(content.first(kSetBytes)).ok() ||
      !Fits(pages, disk.pages(), record.window))
    return {"SYNC_PEER", "pages have come that a disk does not have"};
  PageStage window{std::span(WindowBuffer())};
  PageUnpacker unpacker;
  Status status = unpacker.Take(content, pages);
  for (bool unpacked = false; status.ok() && !unpacked;)
    status = unpacker.Step(&window, kWindowPages, &unpacked);
  if (!status.ok()) return {"SYNC_PEER", status.detail()};
  for (PageRun run = pages.NextRun(0, kWindowPages); run.count > 0;
       run = pages.NextRun(run.first + run.count, kWindowPages)) {
    const auto from = std::span<const std::byte>(WindowBuffer())
                          .subspan(run.first * kPageBytes, run.count * kPageBytes);
    if (Status s = disk.Write(record.window * kWindowPages + run.first, from); !s.ok()) return s;
    unforced_ += from.size();
  }
  journal_fits_ = JournalFits(journal_path_, StagedPages());
  // The rest is forced when a guest waits for it.
  if (unforced_ < kUnforcedMax || still_) return Ok();
  unforced_ = 0;
  return disk.Force();
}

}  // namespace falcon
