// The target of a state transfer: it digests what it is asked for; the pages come by themselves.
#include <algorithm>
#include <atomic>
#include <cstring>

#include "os/check.h"
#include "pages/packed_pages.h"
#include "plane/transfer/disk_exchange.h"
#include "plane/transfer/refinement.h"
#include "plane/transfer/transfer_parts.h"

namespace falcon {
namespace {

constexpr size_t kBytesPerPoll = 256 << 10;
// Put in place at once: a quarter of a millisecond.
constexpr size_t kAppliedPages = 512;

class Target final : public TransferTarget {
 public:
  Target(TransferOptions options, Fabric* fabric, Aside* aside, const TransferBase* base)
      : TransferTarget(std::move(options)),
        fabric_(fabric),
        aside_(aside),
        pages_(options_.ram_bytes / kPageBytes),
        looked_at_(pages_),
        resident_(pages_),
        hasher_(options_.key),
        writer_(fabric, options_.peer, options_.SourceInbox()),
        disks_(DiskTarget::Make(options_, aside, &writer_)) {
    if (disks_ != nullptr && options_.disk_changes.has_value())
      disks_->Since(*options_.disk_changes);
    if (base == nullptr) return;
    changed_ = std::make_unique<PageSet>(pages_);
    changed_->UnitePart(base->changed, 0);
    if (disks_ != nullptr) disks_->Since(base->SharedChanges(), pages_);
    resident_known_ = base->resident.pages() == pages_;
    if (resident_known_) resident_ = base->resident;
  }

  ~Target() override {
    if (digester_ != nullptr) {
      digester_->Cancel();
      digester_->Hurry(false);
    }
    // The source has written its last when all is here.
    if (op_ == 0) {
      options_.parts->GiveUp();
    } else if (beside()) {
      beside_.EndSession(stage_.staged());
    }
  }

  void Leave() override {
    fabric_->Detach(options_.peer, options_.SourceInbox());
    fabric_->Conceal(kRamRegion);
    fabric_->Conceal(kInboxRegion);
  }

  Status MakeReady() override {
    const size_t bytes = TargetInboxBytes(pages_) + options_.video_bytes;
    if (Status s = inbox_.Make(options_.inbox_path, bytes, options_.reserve_inbox); !s.ok())
      return s;
    if (Status s = inbox_.Lock(*fabric_); !s.ok()) return s;
    if (pages_ == 0) return disks_ == nullptr ? Ok() : disks_->Open();
    const Status opened =
        options_.parts->Open(options_.ram_path, options_.ram_bytes, options_.digest_threads);
    if (!opened.ok()) return opened;
    if (!resident_known_) {
      if (Status s = memory_.ResidentPages(&resident_); !s.ok()) return s;
    }
    // Without room for it the guest is written in place, as one that is worth nothing.
    const std::string& path = options_.beside_path;
    kept_ = !path.empty() && beside_.Make(path, options_.ram_bytes, !options_.must_stage);
    if (Status s = StillWanted(); !s.ok()) return s;
    if (disks_ != nullptr) {
      if (Status s = disks_->Open(); !s.ok()) return s;
    }
    if (beside()) {
      stage_ = PageStage(memory_.ram(), beside_.memory().ram());
      return beside_.Lock(*fabric_);
    }
    stage_ = PageStage(memory_.ram());
    if (Status s = memory_.HasRoom(); !s.ok()) return {"SYNC_MEMORY", s.detail()};
    in_place_ = {memory_.all(), memory_.path(), nullptr};
    return fabric_->LockMemory(&in_place_);
  }

  Status Open(std::string* inbox, std::string* ram) override {
    if (Status s = fabric_->Attach(options_.peer, options_.SourceInbox(), options_.grant); !s.ok())
      return s;
    if (Status s = fabric_->Expose(kInboxRegion, options_.peer, inbox_.exposed(), inbox); !s.ok())
      return s;
    if (pages_ > 0) {
      const ExposedMemory& memory = beside() ? beside_.exposed() : in_place_;
      if (Status s = fabric_->Expose(kRamRegion, options_.peer, memory, ram); !s.ok()) return s;
    }
    step_ = Step::kWait;
    return Ok();
  }

  int Poll(Nanoseconds /*now*/, std::vector<TransferNews>* news) override {
    int done = 0;
    if (Status s = Advance(news, &done); !s.ok()) {
      step_ = Step::kDone;
      news->push_back({TransferNews::Kind::kFailed, {}, std::string(s.code()) + " " + s.detail()});
    }
    return done;
  }

  [[nodiscard]] bool beside() const override { return kept_; }
  Status Apply(Nanoseconds now, bool* done) override {
    *done = stage_.Apply(kAppliedPages);
    return *done && disks_ != nullptr ? disks_->Apply(now, done) : Ok();
  }
  [[nodiscard]] bool stalled() const override { return disks_ != nullptr && disks_->stalled(); }
  Status retried_error() const override { return stalled() ? disks_->retried_error() : Ok(); }
  [[nodiscard]] bool IsAtomic() const override { return disks_ != nullptr && disks_->IsAtomic(); }
  [[nodiscard]] bool busy() const override { return step_ != Step::kDone; }
  [[nodiscard]] bool patient() const override {
    return !still_ && (disks_ == nullptr || !disks_->still());
  }
  void Hurry(bool hurries) override {
    hurries_.store(hurries, std::memory_order_relaxed);
    if (digester_ != nullptr) digester_->Hurry(hurries);
    if (disks_ != nullptr) disks_->Hurry(hurries);
  }
  [[nodiscard]] std::span<const std::byte> plane_state() const override { return plane_state_; }
  [[nodiscard]] Op op() const override { return op_; }
  [[nodiscard]] Op boot_op() const override { return boot_op_; }
  [[nodiscard]] const PageSet& resident() const override { return resident_; }

 private:
  enum class Step : uint8_t {
    kWait,
    kMakeRoom,
    kDigest,
    kMakeAnswer,
    kPiece,  // of the answer goes out, and the source asks for the next
    kRefine,
    kUnpack,
    kAnswer,
    kDone
  };

  Status Advance(std::vector<TransferNews>* news, int* done) {
    const size_t pages_per_poll = still_ ? kStillPages : kRunningPages;
    if (step_ == Step::kWait && disks_ != nullptr) {
      if (Status s = disks_->Step(kBytesPerPoll, done); !s.ok()) return s;
      if (disks_->TellsProgress()) news->push_back({TransferNews::Kind::kProgress, {}, {}});
      if (disks_->busy()) return Ok();
    }
    if (step_ == Step::kWait) {
      if (Status s = Wait(news, done); !s.ok()) return s;
    }
    if (step_ == Step::kMakeRoom && aside_does_.done()) {
      if (!failure_.ok()) return {"SYNC_MEMORY", failure_.detail()};
      digester_->Start({{}, looked_at_, &resident_, options_.key, digests_, patient(), &stage_});
      // Whatever of these is written to will be there afterwards.
      resident_.Unite(looked_at_);
      step_ = Step::kDigest;
      ++*done;
    }
    if (step_ == Step::kDigest && writer_.idle() && digester_->Finished()) {
      step_ = Step::kMakeAnswer;
      aside_does_ = aside_->Do([this] { MakeAnswer(); }, digests_.size() <= kPagesHere);
    }
    if (step_ == Step::kMakeAnswer && aside_does_.done()) {
      answered_bytes_ = 0;
      SendDigests();
      ++*done;
    }
    if (step_ == Step::kPiece) {
      if (Status s = writer_.Step(kBytesPerPoll, done); !s.ok()) return s;
      if (writer_.idle() && inbox_.Has(options_.session, InboxKind::kNextPiece, pieces_sent_)) {
        SendDigests();
        ++*done;
      }
    }
    if (step_ == Step::kRefine) {
      ++*done;
      if (refinement_.Step(hasher_, &stage_, pages_per_poll) && writer_.idle()) {
        Answer(InboxKind::kBlocks, std::move(refinement_.answer()));
      }
    }
    if (step_ == Step::kUnpack) {
      ++*done;
      bool unpacked = false;
      if (Status s = unpacker_.Step(&stage_, pages_per_poll, &unpacked); !s.ok())
        return {"SYNC_PEER", s.detail()};
      if (unpacked) {
        Answer(InboxKind::kUnpacked, {});
      }
    }
    if (step_ == Step::kAnswer) {
      if (Status s = writer_.Step(kBytesPerPoll, done); !s.ok()) return s;
      if (writer_.posted()) step_ = Step::kWait;
    }
    return Ok();
  }

  // For what may come between the digests of a round and its pages, each once.
  Status WaitWithin(int* done) {
    std::optional<std::span<const std::byte>> record;
    if (round_ > refined_round_) {
      if (Status s = inbox_.Take(options_.session, InboxKind::kRefine, round_, &record); !s.ok())
        return s;
      if (record.has_value()) {
        ++*done;
        refined_round_ = round_;
        step_ = Step::kRefine;
        return refinement_.Take(*record, looked_at_, options_.set_format);
      }
    }
    if (round_ > unpacked_round_ && writer_.idle()) {
      if (Status s = inbox_.Take(options_.session, InboxKind::kPacked, round_, &record); !s.ok())
        return s;
      if (record.has_value()) {
        ++*done;
        unpacked_round_ = round_;
        step_ = Step::kUnpack;
        const Status s = unpacker_.Take(*record, looked_at_, options_.set_format);
        return s.ok() ? s : Status{"SYNC_PEER", s.detail()};
      }
    }
    return Ok();
  }

  // For the next round, or for the state that ends the session.
  Status Wait(std::vector<TransferNews>* news, int* done) {
    if (Status s = WaitWithin(done); !s.ok() || step_ != Step::kWait) return s;
    // Pages of the round before may still be on their way; a digest of what they replace would be
    // one of the past.
    if (round_ > 0 && !RoundArrived()) return Ok();
    std::optional<std::span<const std::byte>> payload;
    if (Status s = inbox_.Take(options_.session, InboxKind::kState, kStateRound, &payload); !s.ok())
      return s;
    if (payload.has_value()) {
      ++*done;
      step_ = Step::kDone;
      if (Status s = TakeState(*payload); !s.ok()) return s;
      news->push_back({TransferNews::Kind::kArrived, {op_, boot_op_}, {}});
      return Ok();
    }
    if (pages_ == 0) return Ok();
    if (Status s = inbox_.Take(options_.session, InboxKind::kPages, round_ + 1, &payload); !s.ok())
      return s;
    if (!payload.has_value()) return Ok();
    ++*done;
    // With disks the moment since which the source's guest stands still has been told.
    if (disks_ == nullptr || !disks_->still())
      news->push_back({TransferNews::Kind::kProgress, {}, {}});
    return TakePages(*payload);
  }

  Status TakePages(std::span<const std::byte> payload) {
    PagesRecord record{};
    if (payload.size() < sizeof record) return {"SYNC_PEER", "a set of pages is cut"};
    std::memcpy(&record, payload.data(), sizeof record);
    auto rest = payload.subspan(sizeof record);
    if (!looked_at_.TakeFrom(&rest, options_.set_format).ok())
      return {"SYNC_PEER", "no set of pages"};
    if (Status s = TakeWritten(&rest); !s.ok()) return s;
    if (!rest.empty()) return {"SYNC_PEER", "something follows a set of pages"};
    still_ = record.still != 0;
    if (record.first != 0) {
      if (changed_ != nullptr && record.resident == 0) {
        looked_at_.Unite(*changed_);
      } else {
        looked_at_.Unite(resident_);
      }
    }
    ++round_;
    step_ = Step::kMakeRoom;
    const size_t count = looked_at_.Count();
    aside_does_ = aside_->Do([this, count] { MakeRoom(count); }, count <= kPagesHere);
    return Ok();
  }

  // Pages that the source has written by itself.
  Status TakeWritten(std::span<const std::byte>* bytes) {
    PageSet written(pages_);
    if (!written.TakeFrom(bytes, options_.set_format).ok())
      return {"SYNC_PEER", "no set of written pages"};
    stage_.Written(written);
    return Ok();
  }

  // What the source writes to.
  [[nodiscard]] const GuestMemory& written() const { return beside() ? beside_.memory() : memory_; }

  // For what is about to come. A few pages are not worth the look.
  void MakeRoom(size_t count) {
    digests_.resize(count);
    const auto wanted = [this] { return StillWanted().ok(); };
    // The guest's own memory has had its room since it was started.
    if (beside()) failure_ = beside_.Reserve(looked_at_, wanted);
    if (count <= kPagesHere) return;
    PageSet holes = looked_at_;
    holes.Subtract(resident_);
    written().FillHoles(holes, wanted, &hurries_);
  }

  // The largest buffer is kept: giving it back takes as long as it is large.
  void Answer(InboxKind kind, std::vector<std::byte> payload) {
    std::vector<std::byte> before = writer_.TakeBuffer();
    if (before.capacity() > answer_.capacity()) answer_.swap(before);
    writer_.Start(options_.session, kind, round_, std::move(payload));
    step_ = Step::kAnswer;
  }

  void SendDigests() {
    if (answer_.size() <= options_.piece_bytes)
      return Answer(InboxKind::kDigests, std::move(answer_));
    const auto rest = std::span(answer_).subspan(answered_bytes_);
    const auto piece = rest.first(std::min(rest.size(), options_.piece_bytes));
    std::vector<std::byte> payload = writer_.TakeBuffer();
    payload.assign(piece.begin(), piece.end());
    answered_bytes_ += piece.size();
    if (piece.size() == rest.size()) return Answer(InboxKind::kDigests, std::move(payload));
    writer_.Start(options_.session, InboxKind::kPiece, ++pieces_sent_, std::move(payload));
    step_ = Step::kPiece;
  }

  void MakeAnswer() {
    answer_.clear();
    looked_at_.AppendTo(&answer_, options_.set_format);
    const auto digests = std::as_bytes(std::span(digests_));
    answer_.insert(answer_.end(), digests.begin(), digests.end());
  }

  [[nodiscard]] bool RoundArrived() const {
    const RoundMark wanted = MakeRoundMark(options_.session, round_);
    RoundMark mark;
    std::memcpy(&mark, written().trailer().data(), sizeof mark);
    std::atomic_thread_fence(std::memory_order_acquire);
    return std::memcmp(&mark, &wanted, sizeof mark) == 0;
  }

  Status TakeState(std::span<const std::byte> payload) {
    StateRecord record{};
    if (payload.size() < sizeof record) return {"SYNC_PEER", "the state is cut"};
    std::memcpy(&record, payload.data(), sizeof record);
    auto rest = payload.subspan(sizeof record);
    if (Status s = TakeWritten(&rest); !s.ok()) return s;
    if (record.op == 0 || record.rounds != round_ || record.device_bytes > rest.size() ||
        record.plane_bytes != rest.size() - record.device_bytes)
      return {"SYNC_PEER", "the state is malformed"};
    op_ = record.op;
    boot_op_ = record.boot_op;
    const auto devices = rest.first(record.device_bytes);
    const auto plane = rest.subspan(record.device_bytes);
    plane_state_.assign(plane.begin(), plane.end());
    if (disks_ != nullptr) disks_->AddVariables(devices);
    return WriteFile(options_.state_path, devices);
  }

  Fabric* fabric_;
  Aside* aside_;
  const size_t pages_;
  GuestMemory& memory_ = options_.parts->memory;
  Inbox& inbox_ = options_.parts->inbox;
  std::unique_ptr<Digester>& digester_ = options_.parts->digester;
  Beside& beside_ = options_.parts->beside;
  bool kept_ = false;       // this guest stays what it is until all is there
  ExposedMemory in_place_;  // otherwise; it does not stay open for longer than the session
  PageStage stage_;
  std::atomic<bool> hurries_{false};  // also read aside
  std::unique_ptr<PageSet> changed_;
  Step step_ = Step::kDone;  // until it is open: there is no inbox to look into
  bool still_ = false;       // the source's guest stands still, and waits
  uint32_t round_ = 0;       // the last that was answered
  PageSet looked_at_;
  std::vector<Digest> digests_;
  std::vector<std::byte> answer_;
  size_t answered_bytes_ = 0;
  uint32_t pieces_sent_ = 0;
  Status failure_;
  AsideTicket aside_does_;  // it has these until it is done
  PageSet resident_;        // everything else is zero, and must not be read
  bool resident_known_ = false;
  const PageHasher hasher_;
  RefinementAnswer refinement_;
  uint32_t refined_round_ = 0;  // the last in which it was asked for blocks
  PageUnpacker unpacker_;
  uint32_t unpacked_round_ = 0;  // the last in which pages came packed
  InboxWriter writer_;
  std::unique_ptr<DiskTarget> disks_;  // null: the guest has none
  std::vector<std::byte> plane_state_;
  Op op_ = 0;
  Op boot_op_ = 0;
};

}  // namespace

std::unique_ptr<TransferTarget> MakeTransferTarget(TransferOptions options, Fabric* fabric,
                                                   Aside* aside, const TransferBase* base) {
  return std::make_unique<Target>(std::move(options), fabric, aside, base);
}

}  // namespace falcon
