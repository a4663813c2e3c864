// The flow table's insides. The class is one, its functions stand in files by where a frame comes
// from:
//   flow_admit.cc    from the network, before it is proposed
//   flow_deliver.cc  from the log, to this replica's guest
//   flow_emit.cc     from this replica's guest, to the network
//   flow_answers.cc  which answers the network had heard when an input was taken
//   flow_wrapped.cc  segments in fragments, and quoted by ICMP errors, in both directions
//   flow_timer.cc    what time and changes of role bring: re-offers, holds that end, expiry
//   flow_pass.cc     connections that pass without a flow
//   flow_room.cc     who makes room in a full table, and connections that nobody has any more
//   flow_inherit.cc  the record of flows that outlives this process
//   flow_table.cc    opening and ending flows; what the others share
// FlowSaver, FlowDeltaWriter and FlowLoader copy its state to another replica.
#pragma once

#include <memory>
#include <span>
#include <vector>

#include "vm/flows/byte_store.h"
#include "vm/flows/checks/output_book.h"
#include "vm/flows/flow.h"
#include "vm/flows/flow_index.h"
#include "vm/flows/flow_table.h"
#include "vm/flows/pending_syns.h"
#include "vm/flows/recent_segments.h"
#include "vm/flows/slot_line.h"
#include "vm/flows/state/flow_delta.h"
#include "vm/flows/state/flow_record.h"
#include "vm/flows/state/flow_state.h"
#include "vm/flows/syn_cookies.h"
#include "vm/lan/address_guard.h"
#include "vm/lan/chatter_filter.h"
#include "vm/lan/neighbours.h"
#include "vm/lan/stations.h"
#include "vm/packet/cards.h"
#include "vm/packet/fragments.h"
#include "vm/packet/pass_mark.h"

namespace falcon {

class FlowEngine final : public FlowTable {
 public:
  FlowEngine(const FlowOptions& options, FlowSink* sink);

  // A backup may know for a while longer what is over on the primary.
  [[nodiscard]] static size_t SlotsFor(const FlowOptions& options) {
    return options.max_flows + options.max_half_open + options.max_half_open / 4;
  }

  [[nodiscard]] bool IsEmpty() const override { return index_.size() == 0; }
  void NoteDirect(Frame frame, Nanoseconds now) override;
  void Inherit(std::span<std::byte> record, Nanoseconds now) override;
  Admission Admit(Frame frame, std::span<std::byte> normalised, size_t* length,
                  Nanoseconds now) override;
  [[nodiscard]] size_t TakeProposal(std::span<std::byte> into) override;
  bool Deliver(Frame frame, Nanoseconds now) override;
  void FromGuest(Frame frame, Nanoseconds now) override;
  Nanoseconds Tick(Nanoseconds now) override;
  void GuestWritable(Nanoseconds now) override;
  [[nodiscard]] Stations& stations() override { return stations_; }
  void Left(Frame frame) override;
  [[nodiscard]] OutputPlace PlaceOf(Frame frame) override;
  [[nodiscard]] bool IsOver(const OutputPlace& place) override;
  void RepeatMarks() override;
  [[nodiscard]] size_t slots() const override { return index_.slots(); }
  void SetRole(FlowRole role) override;
  void TakeOver(Nanoseconds now) override;
  void Stood(Nanoseconds span, Nanoseconds now) override;
  void Owes(Nanoseconds since) override { counters_.asked_since = since; }
  void Reset() override;
  std::span<const std::byte> ReleasedBefore() override;
  void ReleasedLogged() override;
  bool HasSaid(std::span<const std::byte> released, Nanoseconds now) override;
  void Foresee(Frame frame) override;
  bool HasAnswered(Nanoseconds now) override;
  [[nodiscard]] bool behind() const override { return behind_; }
  bool CollectChecks(uint16_t self, Nanoseconds now, std::vector<std::byte>* payload,
                     std::vector<std::byte>* tails) override {
    return book_.Collect(self, now, payload, tails);
  }
  void TakeCheck(uint64_t op, std::span<const std::byte> payload, Nanoseconds now) override;
  [[nodiscard]] bool HasVerdicts() const override { return book_.HasVerdicts(); }
  void TakeVerdicts(std::vector<std::byte>* out) override { book_.TakeVerdicts(out); }
  [[nodiscard]] std::span<const OutputApplication> Applications() const override {
    return book_.applications();
  }
  void Save(std::vector<std::byte>* out, Nanoseconds now) override {
    FlowSaver(state()).Save(out, now);
  }
  void SaveChanges(std::vector<std::byte>* out, bool all, Nanoseconds now) override {
    deltas_.Save(out, all, now);
  }
  void Facts(std::vector<FlowFacts>* out) const override;
  Status Load(std::span<const std::byte> saved, Nanoseconds now) override;
  [[nodiscard]] FlowCounters counters() const override;

 private:
  // What a client may exceed its window by before it is taken for a liar: probes of a closed
  // window, and windows that were updated by a segment that the log never saw.
  static constexpr int32_t kWindowSlackBytes = 65536;
  // Furthest from the SYN that the first segment of a connection can be: SYN-ACK windows are not
  // scaled.
  static constexpr int32_t kFirstWindowBytes = 65536;
  static constexpr uint8_t kMaxSynOffersUndefined = 6;
  static constexpr uint8_t kMaxProbeAnswers = 3;
  static constexpr int kReofferSegments = 4;
  static constexpr int kTickFlows = 256;  // looked at in one Tick
  static constexpr Nanoseconds kTickBound = kSecond;
  static constexpr Nanoseconds kResetGrace =
      kSecond;  // for what a client sent before the RST reached it
  static constexpr Nanoseconds kHalfOpenTimeout = 60 * kSecond;
  // A client's answer to the SYN-ACK may take so long, one repetition included.
  static constexpr Nanoseconds kHandshakeGrace = 3 * kSecond;
  static constexpr Nanoseconds kDivergedTimeout = 24 * 3600 * kSecond;
  static constexpr Nanoseconds kNever = 10 * 365 * 24 * 3600 * kSecond;
  // Longer than any guest waits before it repeats what its client has not acknowledged.
  static constexpr Nanoseconds kAskAfter = 150 * kSecond;
  static constexpr uint8_t kMaxAsks = 5;
  // A host with so many times the connections of another one makes room for it in a full table.
  static constexpr uint32_t kCrowd = 4;
  static constexpr uint16_t kCookieWindowBytes = 16384;  // until the guest says more
  static constexpr size_t kMaxGuestFragmented = 8;
  static constexpr size_t kEthernetPacketBytes = 1500;  // that every network card takes

  // ---- flow_admit.cc
  [[nodiscard]] Admission Refuse(bool malformed);
  // A unicast frame for another MAC address than its NIC's.
  [[nodiscard]] bool IsForStation(Frame frame) const;
  // A unicast segment, which `normalised` has a copy of.
  [[nodiscard]] Admission AdmitSegment(Frame frame, const Packet& packet,
                                       std::span<std::byte> normalised, size_t* length,
                                       Nanoseconds now);
  // A SYN of another connection than the live one on its ports.
  [[nodiscard]] bool OpensOverLive(const Packet& packet, const Flow* flow) const;
  [[nodiscard]] bool MayPropose(Frame frame, const Packet& packet, Nanoseconds now);
  [[nodiscard]] bool MayProposeSyn(Frame frame, const Packet& packet, Flow* flow, uint64_t hash,
                                   Nanoseconds now);
  [[nodiscard]] bool MayProposeSegment(const Packet& packet, const Flow& flow) const;
  void ChallengeClient(Frame frame, const Packet& packet, const Flow& flow);
  // The client's headers turned round, for an answer to a frame of it.
  [[nodiscard]] Frame LinkBack(Frame frame, const Packet& packet,
                               std::array<std::byte, kMaxLinkBytes>* link) const;

  // ---- flow_deliver.cc
  void DeliverSyn(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  // A new connection begins on its ports.
  void Replace(Flow* flow);
  // What there is to keep of a segment does not fit, and may soon.
  [[nodiscard]] bool LacksRoom(const Packet& packet, const Flow& flow, Nanoseconds now);
  void DeliverSegment(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  void DeliverUndefined(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  void DeliverReset(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  void DeliverData(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  [[nodiscard]] bool BelongsToHandshake(const Packet& packet, const Flow& flow) const;
  void Define(const Packet& packet, Flow* flow, Nanoseconds now);
  void LearnClientAck(const Packet& packet, Flow* flow);
  [[nodiscard]] bool PassToGuest(Frame frame, const Packet& packet, Flow* flow, bool overlay);

  // ---- flow_emit.cc
  void TakeFromGuest(Frame frame, const Packet& packet, Nanoseconds now);
  void EmitSynAck(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  void EmitSegment(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  void NoteGuestReset(const Packet& packet, Flow* flow, Nanoseconds now);
  void LearnFromGuest(const Packet& packet, Flow* flow, Frame frame, Nanoseconds now);
  void AnswerForClient(const Packet& packet, Flow* flow, Nanoseconds now);
  void SendTranslated(Frame frame, const Packet& packet, Flow* flow);
  // What this guest has said behind `from` bytes.
  void TellMarks(const Flow& flow, uint64_t from);
  void AnswerNeighbourQuestion(Frame frame, const Packet& packet);
  void CountDatagram(Frame frame, const Packet& packet);

  // ---- flow_answers.cc
  // A guest that lives, has had nothing to do for so long and has nothing to add has said all of
  // it. Longer than the shortest time for which a kernel keeps the end of an answer back (Linux:
  // 200 ms for a window that is nearly closed, and for what is corked).
  static constexpr Nanoseconds kQuiet = 220 * kMillisecond;
  static constexpr Nanoseconds kLookedAway = 50 * kMillisecond;
  // The same where nobody can tell whether it is at work.
  static constexpr Nanoseconds kQuietAtWork = kSecond;
  static constexpr Nanoseconds kRestShare = 8;  // of the time, work is no more than one such part
  // Whoever has not begun to answer after so long is not waited for at the start of a view.
  static constexpr Nanoseconds kAnswerTime = 50 * kMillisecond;
  // After so long without an acknowledgement a client may be gone.
  static constexpr Nanoseconds kClientGone = 500 * kMillisecond;
  static constexpr Nanoseconds kProbeAgain = 100 * kMillisecond;
  static constexpr size_t kMaxReleased = 256;  // items of one entry
  // This guest was given input that a service sees.
  [[nodiscard]] bool IsWatched(const Flow& flow) const {
    return flow.key.vm_port == options_.watched_port;
  }
  void NoteAsked(Flow* flow, bool data);
  // This guest has said something new on a flow.
  void NoteSaid(Flow* flow, Seq bytes, Nanoseconds now);
  [[nodiscard]] bool Awaits(Flow* flow, Seq position, Nanoseconds now);
  [[nodiscard]] bool HasFallenSilent(Flow* flow, Nanoseconds now);
  // The guest has had nothing to do since `from`, and for long enough.
  [[nodiscard]] bool HasRested(Nanoseconds from, Nanoseconds now);
  // Behind an answer that seemed to be shorter, this guest goes on.
  void TakeBackShorter(Flow* flow, Seq more);
  [[nodiscard]] bool ProbeGuest(const Flow& flow);
  void TellForeseen(Flow* flow);
  void ForgetAwaited();

  // ---- flow_wrapped.cc
  // A fragment of the network. Anything but kPropose is the answer; otherwise `*frame` is whole.
  [[nodiscard]] Admission Gather(Frame* frame, Packet* packet, Nanoseconds now);
  // True: the frame was a fragment, and all that there was to do with it is done.
  [[nodiscard]] bool GatherFromGuest(Frame frame, const Packet& packet, Nanoseconds now);
  // A segment that may be larger than the guest's network card takes.
  [[nodiscard]] bool SegmentsToGuest(Frame frame, const Packet& packet, const Flow* flow);
  [[nodiscard]] bool CutForGuest(Frame frame, const Packet& packet, size_t most);
  // ICMP errors about a segment that the guest has sent, or a client. What is no error about a flow
  // comes back as it is.
  [[nodiscard]] Frame TranslateErrorToGuest(Frame frame, const Packet& packet);
  [[nodiscard]] Frame TranslateErrorToWire(Frame frame, const Packet& packet);

  // ---- flow_pass.cc
  [[nodiscard]] bool MayPass(uint16_t vm_port) const;
  [[nodiscard]] bool MayBeOwn(const Address& address) const;
  [[nodiscard]] bool IsFull(Nanoseconds now);
  // Whether this segment is to be marked. It drops a flow that turns out to be in the way.
  [[nodiscard]] bool DecideToPass(Frame frame, const Packet& packet, Nanoseconds now);
  [[nodiscard]] bool IsPassed(Frame frame, const Packet& packet) const;
  // A segment that is marked, or has no flow.
  void DeliverPassed(Frame frame, const Packet& packet, Flow* flow);
  // A segment of the guest that has no flow.
  void NotePassedInput(const Packet& packet);
  void NotePassed(const Packet& packet);

  // ---- flow_room.cc
  // The client has finished its handshake. False: there is no room, and it has been told.
  [[nodiscard]] bool MakeRoomFor(Frame frame, const Packet& packet, Flow* flow, Nanoseconds now);
  [[nodiscard]] Flow* LongestIdle(std::optional<FlowSources::Place> of = std::nullopt);
  [[nodiscard]] std::optional<FlowSources::Place> CrowdBefore(const Address& client,
                                                              Nanoseconds now);
  [[nodiscard]] size_t live() const {
    return index_.size() - index_.count(FlowIndex::kHalfOpen) - index_.count(FlowIndex::kClosed);
  }
  [[nodiscard]] TcpSegment AnswerTo(Frame frame, const Packet& packet,
                                    std::array<std::byte, kMaxLinkBytes>* link) const;
  void RefuseClient(Frame frame, const Packet& packet);
  // A SYN-ACK that costs no place, for a client that finds none.
  // So many half-open flows are kept. Above max_half_open are clients that have proved their
  // address, while all others are `young`.
  [[nodiscard]] size_t MostHalfOpen(bool young) const {
    if (role_ == FlowRole::kBackup) return 2 * options_.max_half_open;
    return young ? options_.max_half_open * 3 / 2 : options_.max_half_open;
  }
  // Whether another handshake may begin. Who has just come is given time for its answer.
  [[nodiscard]] bool HasHandshakeRoom(size_t most, Nanoseconds now);
  void AnswerWithCookie(Frame frame, const Packet& packet, Nanoseconds now);
  // The segment acknowledges such an answer.
  [[nodiscard]] std::optional<SynCookies::Offer> CookieOf(const Packet& packet,
                                                          Nanoseconds now) const;
  // Its client has proved its address: proposes its SYN, as far as the cookie has kept it.
  void ProposeSynOf(Frame frame, const Packet& packet, const SynCookies::Offer& offer,
                    Nanoseconds now);
  void Propose(Frame frame);
  // Asks whether the guest still has a connection on which it waits for its client.
  void AskGuest(Flow* flow, Nanoseconds now);
  // Proposes a reset as the client would send it: the connection is over for every replica's guest
  // at the same place of the log. False: later.
  [[nodiscard]] bool EndForAll(Flow* flow, Nanoseconds now);

  // ---- flow_timer.cc
  // A flow of a table that served its client itself, in one that does not.
  void Adopt(Flow* flow);
  void OnDeadline(Flow* flow, Nanoseconds now);
  // True: the flow is forgotten.
  [[nodiscard]] bool Expire(Flow* flow, Nanoseconds now);
  void Reoffer(Flow* flow, Nanoseconds now);
  [[nodiscard]] Nanoseconds ExpiryOf(const Flow& flow) const;
  void ResendRetained(Flow* flow);
  void AbortToClient(Flow* flow);
  void AskLostClient(const Flow& flow);

  // ---- flow_inherit.cc
  void Record(const Flow& flow);
  void RecordStations(Nanoseconds now);

  // ---- flow_table.cc
  [[nodiscard]] FlowState state();
  [[nodiscard]] Flow* Open(const FlowKey& key, Nanoseconds now);
  [[nodiscard]] bool EvictOne();
  void RetireGuestSide(Flow* flow);
  void Remove(Flow* flow);
  void CloseFlow(Flow* flow);
  void ReopenFlow(Flow* flow);
  void CheckFinished(Flow* flow);
  void Diverge(Flow* flow, FlowDivergence why);
  // The client, and nobody else, can be relied on to repeat what this guest lacks.
  [[nodiscard]] bool ClientRepeats(const Flow& flow) const {
    return role_ == FlowRole::kPrimary && flow.opened_here;
  }
  void Schedule(Flow* flow, Nanoseconds when);
  void Reschedule(Flow* flow, Nanoseconds now);
  void ArmReoffer(Flow* flow, Nanoseconds now);
  [[nodiscard]] bool ToGuest(Frame frame);
  void ToWire(Frame frame, bool at_once = false);
  void Block(Flow* flow);
  void Unblock(Nanoseconds now);
  void Service(Flow* flow, Nanoseconds now);
  void OfferSyn(Flow* flow, Nanoseconds now);
  // Offers what is held back as far as the guest's window goes. Returns true if anything was sent.
  bool Pump(Flow* flow, Nanoseconds now);
  [[nodiscard]] bool OfferPiece(Flow* flow, const InputStream::Piece& piece);
  [[nodiscard]] bool SendAckToGuest(Flow* flow, Seq seq) {
    return SendAckToGuest(flow, seq, SegmentToGuest(*flow));
  }
  [[nodiscard]] bool SendAckToGuest(Flow* flow, Seq seq, TcpSegment segment);
  [[nodiscard]] bool SendResetToGuest(Flow* flow, Seq seq);
  void OweAck(Flow* flow);
  [[nodiscard]] TcpSegment SegmentToGuest(const Flow& flow) const;
  [[nodiscard]] TcpSegment SegmentToWire(const Flow& flow) const;
  // Where a bare acknowledgement is in place: behind all that was offered, inside the window.
  [[nodiscard]] static Seq PlaceForAck(const Flow& flow) {
    return SeqMin(flow.input.offered(), flow.input.edge());
  }
  [[nodiscard]] size_t SegmentBytesForGuest(const Flow& flow) const;
  [[nodiscard]] uint16_t WindowForGuest(const Flow& flow, Seq ack) const;
  // The client's window, if the guest is told an acknowledgement that lies so much behind its own.
  [[nodiscard]] static uint16_t WidenedWindow(const Flow& flow, uint16_t window, Seq behind);
  [[nodiscard]] uint16_t WindowForWire(const Flow& flow, uint16_t window) const;
  [[nodiscard]] bool PlausibleAck(const Flow& flow, Seq ack) const;
  [[nodiscard]] bool InPlace(const Flow& flow, Seq seq) const;
  [[nodiscard]] bool IsForVm(Frame frame) const;

  FlowOptions options_;
  FlowSink* sink_;
  FlowRole role_ = FlowRole::kBackup;
  Nanoseconds now_ = 0;   // of the call under way
  bool serving_ = false;  // primary, and its gate has opened: what the client of a new flow hears
                          // is this replica's guest
  CardMacs macs_;
  AddressGuard guard_;
  ChatterFilter chatter_{options_, macs_, &guard_};
  Stations stations_{macs_};
  bool forwards_ = false;  // the guest has passed a client's SYN on
  RecentSegments passed_syns_{options_.hash_seed}, passed_requests_{options_.hash_seed};
  FlowIndex index_;
  PendingSyns pending_;
  Neighbours neighbours_;
  BlockPool held_, retained_;
  OutputBook book_;
  FlowCounters counters_;
  SlotLine blocked_;  // slots that wait for GuestWritable
  // Answers before questions. On the primary: flows with output that the log does not know to be
  // released, and how many of them the last ReleasedBefore looked at.
  SlotLine moved_;
  size_t moved_seen_ = 0;
  std::vector<ReleasedItem> released_;
  uint32_t admitted_slot_ = FlowIndex::kNone;  // of the last frame that may be proposed
  bool admitted_seen_ = false;                 // a service can see it
  // What is waited for: the item of a `released` entry, or the slot of a flow; since when.
  size_t awaited_ = 0;
  Nanoseconds awaited_since_ = 0;
  uint32_t foreseen_slot_ = FlowIndex::kNone;
  Seq foreseen_ack_ = 0, foreseen_told_ = 0;
  uint16_t foreseen_window_ = 0;
  bool foreseen_wider_ = false;  // there is something new to tell
  bool behind_ = false;
  // When a look at whether the guest is at work began, and its work by then.
  Nanoseconds rest_since_ = 0, rest_seen_ = 0, rest_busy_ = 0;
  Nanoseconds roomless_since_ =
      0;  // since when there has been no room for the next frame; 0: there is
  AdmissionState admission_;
  FlowRecord record_;
  Nanoseconds record_stations_at_ = 0;
  Fragments fragments_, guest_fragments_;  // of the network, and of this guest
  FlowDeltaWriter deltas_{state()};
  std::unique_ptr<std::byte[]> scratch_;
  [[nodiscard]] std::span<std::byte> scratch() { return {scratch_.get(), kMaxFrameBytes}; }
  // For a frame that was put together, and for a part of a frame.
  [[nodiscard]] std::span<std::byte> whole() {
    return {scratch_.get() + kMaxFrameBytes, kMaxFrameBytes};
  }
  [[nodiscard]] std::span<std::byte> part() {
    return {scratch_.get() + 2 * kMaxFrameBytes, kMaxFrameBytes};
  }
};

}  // namespace falcon
