// The source of a state transfer: which pages differ, and the writes that make them equal.
#include <algorithm>
#include <cstring>
#include <utility>

#include "fabric/link_window.h"
#include "os/bytes.h"
#include "os/check.h"
#include "pages/packed_pages.h"
#include "pages/page_mover.h"
#include "pages/sparse_copy.h"
#include "plane/transfer/disk_exchange.h"
#include "plane/transfer/refinement.h"
#include "plane/transfer/transfer_parts.h"

namespace falcon {
namespace {

// What one step posts at most in the earlier rounds, and in the last.
constexpr size_t kRunningBytes = 128 << 10;
constexpr size_t kStillBytes = 2 << 20;
// So many pages go packed; fewer are not worth the turn, and more are sooner sent as they are.
constexpr size_t kPackedMin = 16;
constexpr size_t kPackedMax = 4096;

class Source final : public TransferSource {
 public:
  Source(TransferOptions options, Fabric* fabric, Aside* aside)
      : TransferSource(std::move(options)),
        fabric_(fabric),
        aside_(aside),
        pages_(options_.ram_bytes / kPageBytes),
        pending_(pages_),
        looked_at_(pages_),
        resident_(pages_),
        written_(pages_),
        hasher_(options_.key),
        writer_(fabric, options_.peer, kInboxRegion),
        disks_(DiskSource::Make(options_, aside, &writer_)) {
    writer_.LeavePacingToCaller();
  }

  ~Source() override {
    if (digester_ != nullptr) {
      digester_->Cancel();
      digester_->Hurry(false);
    }
    // The target has written its last answer when the state is sent.
    if (!answered_) options_.parts->GiveUp();
  }

  void Leave() override {
    fabric_->Detach(options_.peer, kInboxRegion);
    fabric_->Detach(options_.peer, kRamRegion);
    fabric_->Conceal(options_.SourceInbox());
  }

  Status MakeReady() override {
    if (pages_ > 0) {
      const Status s =
          options_.parts->Open(options_.ram_path, options_.ram_bytes, options_.digest_threads);
      if (!s.ok()) return s;
    }
    size_t inbox_bytes = SourceInboxBytes(pages_, options_.piece_bytes);
    if (disks_ != nullptr) {
      if (Status s = disks_->Open(); !s.ok()) return s;
      inbox_bytes = std::max(inbox_bytes, DiskAnswerBytes(options_.disks));
    }
    if (Status s = inbox_.Make(options_.inbox_path, inbox_bytes); !s.ok()) return s;
    return inbox_.Lock(*fabric_);
  }

  Status Open(std::string* inbox, std::string* /*ram*/) override {
    return fabric_->Expose(options_.SourceInbox(), options_.peer, inbox_.exposed(), inbox);
  }

  Status Attach(std::string_view inbox, std::string_view ram) override {
    if (Status s = fabric_->Attach(options_.peer, kInboxRegion, inbox); !s.ok()) return s;
    if (pages_ == 0) return Ok();
    return fabric_->Attach(options_.peer, kRamRegion, ram);
  }

  void Changed(const PageSet& pages) override {
    pending_.UnitePart(pages, 0);
    resident_.UnitePart(pages, 0);
    if (disks_ != nullptr) disks_->Changed(pages, pages_);
  }

  void LimitDisks(std::span<const std::byte> changes) override {
    if (disks_ != nullptr) disks_->Limit(changes);
  }

  Status CopyPending(size_t most) override {
    FALCON_CHECK(step_ == Step::kIdle && rounds_ > 0);
    looked_at_ = pending_;
    const size_t of_memory = looked_at_.Count();
    if (of_memory > most) return {"SYNC_MEMORY", "the last round has too many pages"};
    if (pages_ > 0) copy_ = SparseCopy::Make(pages_);
    if ((pages_ > 0 && copy_ == nullptr) || (disks_ != nullptr && !disks_->MakeCopies()))
      return {"SYNC_MEMORY", "there is no address space for the last round"};
    step_ = Step::kCopy;
    final_ = true;
    const auto fill = [this, room = most - of_memory] {
      if (copy_ != nullptr) copy_->Take(memory_.ram(), looked_at_);
      failure_ = disks_ == nullptr ? Ok() : disks_->FillCopies(room);
    };
    aside_does_ = aside_->Do(fill, disks_ == nullptr && of_memory <= kStillPages);
    return Ok();
  }

  void Replace(size_t page, const std::byte* content) override {
    if (page < pages_) return copy_->Replace(page, content);
    if (disks_ != nullptr) disks_->Replace(page - pages_, content);
  }

  void Zero(PageRun run) override {
    if (disks_ != nullptr) disks_->Zero({run.first - pages_, run.count});
  }

  void Round(uint32_t round, RoundPages which, bool final, TransferBases* bases) override {
    FALCON_CHECK(step_ == Step::kIdle);
    round_ = round;
    final_ = final;
    figures_ = {};
    const bool first = rounds_ == 0;
    const TransferBase* since = bases->Since(options_.peer);
    const bool all =
        which == RoundPages::kResident || (which == RoundPages::kSinceBase && since == nullptr);
    looked_at_ = which == RoundPages::kPending ? pending_ : PageSet(pages_);
    if (which == RoundPages::kSinceBase && !all) looked_at_.UnitePart(since->changed, 0);
    if (disks_ != nullptr) disks_->Begin(which, all ? nullptr : since, pages_, final);
    const bool all_known = first && !all && since != nullptr && since->resident.pages() == pages_;
    if (all_known) resident_.Unite(since->resident);
    resident_known_ = resident_known_ || all_known;
    ++rounds_;
    pending_ = PageSet(pages_);
    if (final)
      bases->Begin(options_.peer, options_.pages(), resident_known_ ? resident_ : PageSet());
    began_ = 0;
    if (pages_ == 0) {
      step_ = Step::kTell;
      return;
    }
    record_ = {first ? 1U : 0U, all ? 1U : 0U, final ? 1U : 0U};
    // Only now are changes noted. A page that the guest has touched for the first time before is
    // known from nowhere else.
    scans_ = all || (first && !all_known);
    if (!scans_ && looked_at_.Count() <= kLargeRoundPages) return Begin();
    step_ = Step::kScan;
    aside_does_ = aside_->Do([this] { failure_ = Scan(); });
  }

  Status Send(Op op, Op boot_op, const std::string& path,
              std::span<const std::byte> plane) override {
    if (failed_) return {"SYNC_ABANDONED", "its last round has failed"};
    FALCON_CHECK(final_ && step_ != Step::kCopy);
    std::vector<std::byte> devices;
    if (Status s = ReadFile(path, options_.state_bytes(), &devices); !s.ok()) return s;
    if (devices.size() + plane.size() > options_.state_bytes())
      return {"SYNC_MEMORY", "the state is larger than a session can carry"};
    state_record_ = {op, boot_op, pages_ == 0 ? 0 : round_, devices.size(), plane.size()};
    state_ = std::move(devices);
    Append(&state_, plane);
    sending_ = true;
    if (step_ == Step::kIdle) StartState();
    return Ok();
  }

  int Poll(Nanoseconds now, std::vector<TransferNews>* news) override {
    int done = 0;
    if (Status s = Advance(now, news, &done); !s.ok()) {
      step_ = Step::kIdle;
      failed_ = true;
      news->push_back({TransferNews::Kind::kFailed, {}, std::string(s.code()) + " " + s.detail()});
    }
    return done;
  }

  [[nodiscard]] bool busy() const override { return step_ != Step::kIdle; }
  [[nodiscard]] bool patient() const override { return !final_; }
  void Hurry(bool hurries) override {
    if (digester_ != nullptr) digester_->Hurry(hurries);
    if (disks_ != nullptr) disks_->Hurry(hurries);
  }

 private:
  enum class Step : uint8_t {
    kIdle,
    kCopy,     // of the last round's pages
    kScan,     // for the pages that are not empty; a large round gets its buffers
    kAsk,      // the set goes out; both digest
    kPiece,    // a piece of the answer is read
    kAnswer,   // the target's set and digests are here, and are read
    kCompare,  // what it adds is digested
    kCompared,
    kPrepare,  // features of the pages to ask for
    kRefine,   // copies and the question for blocks go out
    kBlocks,   // the answer is here
    kPack,
    kUnpack,  // packed pages go out, and the target unpacks them
    kMove,
    kMark,
    kTell,
    kState,
  };

  // What the round reads.
  [[nodiscard]] std::span<const std::byte> ram() const {
    return copy_ != nullptr ? copy_->bytes() : memory_.ram();
  }

  void StartState() {
    outgoing_.resize(sizeof state_record_);
    std::memcpy(outgoing_.data(), &state_record_, sizeof state_record_);
    AppendWritten(&outgoing_);
    Append(&outgoing_, std::exchange(state_, {}));
    outgoing_kind_ = InboxKind::kState;
    step_ = Step::kState;
    answered_ = true;
  }

  // Aside. What the guest touches meanwhile is noted by then (Changed).
  Status Scan() {
    if (Status s = scans_ ? memory_.ResidentPages(&found_) : Ok(); !s.ok()) return s;
    if (record_.resident != 0) looked_at_ = found_;
    own_.resize(looked_at_.Count());
    MakeQuestion();
    return Ok();
  }

  void MakeQuestion() {
    Append(&question_, std::as_bytes(std::span(&record_, 1)));
    looked_at_.AppendTo(&question_, options_.set_format);
    AppendWritten(&question_);
  }

  void Begin() {
    StartDigests();
    if (question_.empty()) MakeQuestion();
    outgoing_ = std::exchange(question_, {});
    outgoing_kind_ = InboxKind::kPages;
    figures_.overhead = outgoing_.size();
    step_ = Step::kAsk;
  }

  // Nobody else knows which pages came by themselves.
  void AppendWritten(std::vector<std::byte>* payload) {
    written_.AppendTo(payload, options_.set_format);
    written_ = PageSet(pages_);
  }

  void StartDigests() {
    own_.resize(looked_at_.Count());
    digester_->Start({ram(), looked_at_, &resident_, options_.key, own_, patient()});
    digested_ = false;
  }

  bool Digested() {
    if (!digested_) digested_ = digester_->Finished();
    return digested_;
  }

  // A record is started only when the buffers of the one before are free.
  bool StartOutgoing() {
    if (outgoing_.empty()) return true;
    if (!writer_.idle()) return false;
    uint32_t round = outgoing_kind_ == InboxKind::kState ? kStateRound : round_;
    if (outgoing_kind_ == InboxKind::kNextPiece) round = pieces_taken_;
    writer_.Start(options_.session, outgoing_kind_, round, std::move(outgoing_));
    outgoing_.clear();
    return true;
  }

  // A round may take any time as long as its pages keep leaving.
  void ReportProgress(Nanoseconds now, std::vector<TransferNews>* news) {
    if (now - std::max(began_, reported_at_) < kSecond) return;
    reported_at_ = now;
    news->push_back({TransferNews::Kind::kProgress, Progress(), {}});
  }

  // Pages that the round has passed, and all that it has: of the disks, then of the memory.
  [[nodiscard]] std::array<uint64_t, kTransferNumbers> Progress() const {
    const auto [passed, all] = disks_ == nullptr ? std::array<uint64_t, 2>{} : disks_->progress();
    if (step_ == Step::kMove)
      return {passed, all, mover_->progress().posted, mover_->progress().pages};
    // The scan, which is aside, may still have the round's set.
    const bool scans = step_ == Step::kScan && !aside_does_.done();
    return {passed, all, 0, scans || step_ == Step::kAnswer ? pages_ : looked_at_.Count()};
  }

  template <typename Poster>
  Status PostRecords(Poster& poster, size_t most, Nanoseconds now, int* done) {
    const uint64_t before = writer_.posted_bytes();
    Status status = poster.Step(std::min(window_.Room(now), most), done);
    window_.Posted(writer_.posted_bytes() - before);
    return status;
  }

  Status Advance(Nanoseconds now, std::vector<TransferNews>* news, int* done) {
    const size_t most = final_ ? kStillBytes : kRunningBytes;
    const size_t pages_per_poll = final_ ? kStillPages : kRunningPages;
    if (step_ == Step::kIdle) return Ok();
    if (step_ == Step::kCopy) {
      if (!aside_does_.done()) return Ok();
      ++*done;
      if (!failure_.ok()) return failure_;
      news->push_back({TransferNews::Kind::kCopied, {}, {}});
      step_ = Step::kIdle;
      return Ok();
    }
    if (disks_ != nullptr && disks_->running()) {
      if (Status s = PostRecords(*disks_, most, now, done); !s.ok()) return s;
      if (disks_->TellsProgress()) news->push_back({TransferNews::Kind::kProgress, Progress(), {}});
      if (disks_->running()) return Ok();
    }
    if (began_ == 0) began_ = now;
    if (Status s = TakeWhatWasAside(done); !s.ok()) return s;
    if (!StartOutgoing()) return Ok();
    if (!writer_.posted()) {
      const int before = *done;
      if (Status s = PostRecords(writer_, most, now, done); !s.ok()) return s;
      if (*done > before) ReportProgress(now, news);
    }
    if (step_ == Step::kAsk) {
      ReadAnswer(now);
      if (Status s = TakeWhatWasAside(done); !s.ok()) return s;
    }
    if (step_ == Step::kCompare && Digested()) {
      StartComparison(now);
      if (Status s = TakeWhatWasAside(done); !s.ok()) return s;
    }
    if (step_ == Step::kPrepare) {
      ++*done;
      if (refinement_.Prepare(hasher_, ram(), pages_per_poll)) Ask();
    }
    if (step_ == Step::kRefine) {
      if (Status s = TakeBlocks(); !s.ok()) return s;
    }
    if (step_ == Step::kBlocks) {
      ++*done;
      if (refinement_.Step(hasher_, ram(), pages_per_poll)) PackOrMove(now);
    }
    if (step_ == Step::kPack) {
      ++*done;
      if (packer_.Step(ram(), pages_per_poll)) SendPacked(now);
    }
    if (step_ == Step::kUnpack) {
      if (Status s = TakeUnpacked(now); !s.ok()) return s;
    }
    if (step_ == Step::kMove) {
      size_t posted = 0;
      if (Status s = mover_->Step(std::min(most, window_.Room(now)), &posted); !s.ok()) return s;
      window_.Posted(posted);
      if (posted > 0) {
        ++*done;
        ReportProgress(now, news);
      }
      figures_.bytes = packed_bytes_ + mover_->progress().bytes;
      if (mover_->progress().posted == mover_->progress().pages) step_ = Step::kMark;
    }
    if (step_ == Step::kMark) {
      if (Status s = PostMark(); !s.ok()) return s;
      if (step_ == Step::kTell) figures_.move = now - moving_since_;
    }
    // A fabric that read guest memory after the checkpoint would send writes that no round undoes.
    if (step_ == Step::kTell && mover_ != nullptr && copy_ == nullptr) {
      size_t posted = 0;
      if (Status s = mover_->Step(0, &posted); !s.ok() || !mover_->Done()) return s;
    }
    if (step_ == Step::kTell) {
      ++*done;
      step_ = Step::kIdle;
      news->push_back({TransferNews::Kind::kRound, Numbers(), {}});
      if (sending_) StartState();
    }
    if (step_ == Step::kState && outgoing_.empty() && writer_.idle()) {
      ++*done;
      step_ = Step::kIdle;
      news->push_back({TransferNews::Kind::kSent, {}, {}});
    }
    return Ok();
  }

  Status TakeWhatWasAside(int* done) {
    const bool aside = step_ == Step::kScan || step_ == Step::kPiece || step_ == Step::kAnswer ||
                       step_ == Step::kCompared;
    if (!aside || !aside_does_.done()) return Ok();
    ++*done;
    if (!failure_.ok()) return std::exchange(failure_, Ok());
    if (step_ == Step::kScan) {
      if (scans_) resident_.Unite(found_);
      resident_known_ = resident_known_ || scans_;
      Begin();
    } else if (step_ == Step::kPiece) {
      AskForNextPiece();
    } else if (step_ == Step::kAnswer) {
      TakeDigests();
    } else {
      TakeComparison();
    }
    return Ok();
  }

  // The digests of this side and the answer of the other: whichever comes last.
  void ReadAnswer(Nanoseconds now) {
    if (inbox_.Has(options_.session, InboxKind::kPiece, pieces_taken_ + 1).has_value()) {
      step_ = Step::kPiece;
      aside_does_ = aside_->Do([this] { failure_ = TakePiece(); });
      return;
    }
    if (!Digested()) return;
    if (figures_.digest == 0) figures_.digest = std::max<Nanoseconds>(now - began_, 1);
    const auto bytes = inbox_.Has(options_.session, InboxKind::kDigests, round_);
    if (!bytes.has_value()) return;
    // The target adds what it has changed itself.
    const size_t set_bytes = options_.set_format == SetFormat::kBitmap
                                 ? PageSet::SavedBytes(pages_)
                                 : std::min(pages_ / 64, kPagesHere) * sizeof(WordRun);
    const bool here = pieces_.empty() && *bytes <= set_bytes + kPagesHere * sizeof(Digest);
    figures_.wait = now - began_ - figures_.digest;
    step_ = Step::kAnswer;
    aside_does_ = aside_->Do([this] { failure_ = ParseAnswer(); }, here);
  }

  Status TakePiece() {
    std::optional<std::span<const std::byte>> piece;
    if (Status s = inbox_.Take(options_.session, InboxKind::kPiece, pieces_taken_ + 1, &piece);
        !s.ok())
      return s;
    if (!piece.has_value() || pieces_.size() > PageSet::MostBytes(pages_) + pages_ * sizeof(Digest))
      return {"SYNC_PEER", "the answer does not fit what was asked"};
    Append(&pieces_, *piece);
    return Ok();
  }

  void AskForNextPiece() {
    ++pieces_taken_;
    outgoing_.resize(1);  // an empty one is none
    outgoing_kind_ = InboxKind::kNextPiece;
    step_ = Step::kAsk;
  }

  Status ParseAnswer() {
    std::optional<std::span<const std::byte>> answer;
    if (Status s = inbox_.Take(options_.session, InboxKind::kDigests, round_, &answer); !s.ok())
      return s;
    std::vector<std::byte> whole = std::exchange(pieces_, {});
    if (answer.has_value() && !whole.empty()) {
      Append(&whole, *answer);
      answer = whole;
    }
    PageSet theirs(pages_);
    auto digests = answer.value_or(std::span<const std::byte>());
    if (!answer.has_value() || !theirs.TakeFrom(&digests, options_.set_format).ok())
      return {"SYNC_PEER", "the answer holds no set of pages"};
    found_ = looked_at_;
    found_.Subtract(theirs);
    if (digests.size() != theirs.Count() * sizeof(Digest) || !found_.Empty())
      return {"SYNC_PEER", "the answer does not fit what was asked"};
    theirs_.resize(theirs.Count());
    if (!digests.empty()) std::memcpy(theirs_.data(), digests.data(), digests.size());
    answer_bytes_ = answer->size();
    added_ = theirs.Count() != looked_at_.Count();
    // Changed over there only. All in one set again keeps the two lists in one order.
    if (!added_) return Ok();
    if (copy_ != nullptr) return {"SYNC_PEER", "the answer does not fit what was asked"};
    looked_at_ = std::move(theirs);
    own_.resize(looked_at_.Count());
    return Ok();
  }

  void TakeDigests() {
    figures_.overhead += answer_bytes_;
    if (added_) StartDigests();
    step_ = Step::kCompare;
  }

  void StartComparison(Nanoseconds now) {
    figures_.pages = looked_at_.Count();
    figures_.digest = now - began_ - figures_.wait;
    refining_since_ = now;
    step_ = Step::kCompared;
    aside_does_ = aside_->Do([this] { failure_ = Compare(); }, figures_.pages <= kPagesHere);
  }

  Status Compare() {
    found_ = PageSet(pages_);
    if (Status s = DifferingPages(looked_at_, own_, looked_at_, theirs_, &found_); !s.ok())
      return s;
    refinement_ = Refinement({looked_at_, own_, theirs_}, found_, options_.set_format);
    return Ok();
  }

  void TakeComparison() {
    figures_.equal = figures_.pages - found_.Count();
    step_ = refinement_.asks() ? Step::kPrepare : Step::kBlocks;
  }

  void Ask() {
    outgoing_ = refinement_.Question();
    outgoing_kind_ = InboxKind::kRefine;
    figures_.overhead += outgoing_.size();
    step_ = Step::kRefine;
  }

  Status TakeBlocks() {
    std::optional<std::span<const std::byte>> answer;
    if (Status s = inbox_.Take(options_.session, InboxKind::kBlocks, round_, &answer); !s.ok())
      return s;
    if (!answer.has_value()) return Ok();
    figures_.overhead += answer->size();
    step_ = Step::kBlocks;
    return refinement_.TakeAnswer(*answer);
  }

  void PackOrMove(Nanoseconds now) {
    const size_t pages = refinement_.whole().Count();
    if (pages < kPackedMin || pages > kPackedMax) return Move(now, refinement_.whole());
    packer_ = PagePacker(refinement_.whole(), options_.set_format);
    step_ = Step::kPack;
  }

  void SendPacked(Nanoseconds now) {
    outgoing_ = std::move(packer_.packed());
    if (outgoing_.size() > refinement_.whole().Count() * kPageBytes) {
      outgoing_.clear();
      return Move(now, refinement_.whole());
    }
    figures_.bytes = outgoing_.size();
    outgoing_kind_ = InboxKind::kPacked;
    step_ = Step::kUnpack;
  }

  Status TakeUnpacked(Nanoseconds now) {
    std::optional<std::span<const std::byte>> answer;
    if (Status s = inbox_.Take(options_.session, InboxKind::kUnpacked, round_, &answer); !s.ok())
      return s;
    if (answer.has_value()) Move(now, PageSet(pages_));
    return Ok();
  }

  void Move(Nanoseconds now, const PageSet& whole) {
    figures_.refine = now - refining_since_;
    figures_.found = refinement_.found();
    figures_.sent = figures_.pages - figures_.equal - figures_.found;
    figures_.partial = refinement_.parts().size();
    moving_since_ = now;
    packed_bytes_ = figures_.bytes;
    mover_ = std::make_unique<PageMover>(fabric_, options_.peer, kRamRegion, ram(), whole);
    written_.Unite(whole);
    for (const PagePart& part : refinement_.parts()) written_.Set(part.page);
    mover_->AddParts(std::move(refinement_.parts()));
    step_ = Step::kMove;
  }

  [[nodiscard]] std::array<uint64_t, kTransferNumbers> Numbers() const {
    RoundFigures f = figures_;
    if (disks_ != nullptr) disks_->AddFigures(&f);
    return NumbersOf(f);
  }

  Status PostMark() {
    mark_ = MakeRoundMark(options_.session, round_);
    const auto piece = std::as_bytes(std::span(&mark_, 1));
    const std::span<const std::byte> pieces[] = {piece};
    const Status s = fabric_->Write(options_.peer, {kRamRegion, options_.ram_bytes}, pieces);
    if (s.ok()) step_ = Step::kTell;
    return s.ok() || std::strcmp(s.code(), "FABRIC_BUSY") == 0 ? Ok() : s;
  }

  Fabric* fabric_;
  Aside* aside_;
  const size_t pages_;
  GuestMemory& memory_ = options_.parts->memory;
  Inbox& inbox_ = options_.parts->inbox;
  std::unique_ptr<Digester>& digester_ = options_.parts->digester;
  std::unique_ptr<SparseCopy> copy_;  // null: the round reads the guest's memory
  std::unique_ptr<PageMover> mover_;
  LinkWindow window_{fabric_, options_.peer};
  Step step_ = Step::kIdle;
  uint32_t round_ = 0;
  uint32_t rounds_ = 0;
  Nanoseconds reported_at_ = 0;
  bool final_ = false;
  PageSet pending_;
  PageSet looked_at_;
  PageSet resident_;  // everything else is zero, and must not be read
  bool resident_known_ = false;
  PageSet written_;  // by this side, since it was told last
  PagesRecord record_{};
  // What is done aside: it has these until its ticket is done.
  AsideTicket aside_does_;
  PageSet found_;                    // not empty; that differ
  bool scans_ = false;               // the round looks for the pages that are not empty
  std::vector<std::byte> question_;  // of the round, until it begins
  Status failure_;
  size_t answer_bytes_ = 0;
  std::vector<std::byte> pieces_;  // of the answer, so far
  uint32_t pieces_taken_ = 0;
  bool added_ = false;  // the target has changed pages that are not among those asked for
  std::vector<Digest> own_, theirs_;
  bool digested_ = false;
  const PageHasher hasher_;
  Refinement refinement_;
  PagePacker packer_;
  uint64_t packed_bytes_ = 0;
  InboxWriter writer_;
  std::unique_ptr<DiskSource> disks_;  // null: the guest has none
  std::vector<std::byte> outgoing_;
  InboxKind outgoing_kind_ = InboxKind::kPages;
  RoundMark mark_{};
  RoundFigures figures_;
  Nanoseconds began_ = 0;
  Nanoseconds refining_since_ = 0;
  Nanoseconds moving_since_ = 0;
  bool failed_ = false;
  bool sending_ = false;   // Send was called
  bool answered_ = false;  // the last round is over, and the state follows it
  StateRecord state_record_{};
  std::vector<std::byte> state_;  // until then
};

}  // namespace

std::unique_ptr<TransferSource> MakeTransferSource(TransferOptions options, Fabric* fabric,
                                                   Aside* aside) {
  return std::make_unique<Source>(std::move(options), fabric, aside);
}

}  // namespace falcon
