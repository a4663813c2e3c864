// Frames between the guest, the log and the wire.
#include "plane/port/guest_port.h"

#include <algorithm>
#include <cstring>
#include <limits>

#include "os/check.h"
#include "vm/packet/cards.h"
#include "vm/packet/pass_mark.h"

namespace falcon {
namespace {

constexpr int kFramesPerRound = 128;
// How often a guest that is waited for is looked at beside.
constexpr Nanoseconds kAwaitedLook = 2 * kMillisecond;
constexpr Op kEntriesAhead = 1024;
constexpr Nanoseconds kPaceLook = kMillisecond;
constexpr Nanoseconds kHeldHeard = 100 * kMillisecond;

bool IsDatagram(Frame frame) {
  const Packet packet = ParseFrame(frame);
  return packet.kind == PacketKind::kOther && packet.version != 0;
}

}  // namespace

GuestPort::GuestPort(const PlaneOptions& options, Clock* clock, Replication* replication,
                     const Gate* gate, VmRings* rings, WireSink* wire, SyncWatcher* watcher,
                     PlaneEvents* events)
    : options_(options),
      clock_(clock),
      replication_(replication),
      gate_(gate),
      rings_(rings),
      wire_(wire),
      watcher_(watcher),
      events_(events),
      macs_(options.flows.vm_mac, options.flows.more_macs),
      lan_(options, wire) {
  recovered_op_ = delivered_op_ = noted_op_ = replication->last_op();
  if (rings_ == nullptr) return;
  normalised_.resize(FALCON_FRAME_MAX_BYTES);
  flows_ = MakeFlowTable(options.flows, this);
  if (!options.flow_record.empty()) flows_->Inherit(options.flow_record, clock->Now());
  pool_ = MakeIngressPool(options.pool);
  if (options.flows.synchronised) {
    commit_ = std::make_unique<OutputCommit>(
        OutputCommit::Parts{&options_, clock, replication, gate, flows_.get(), events,
                            [this](Frame frame) { Write(frame); }});
    delivers_early_ = options.release != ReleaseMode::kImmediate &&
                      std::ranges::none_of(options.release_of_ports, [](const auto& port) {
                        return port.second == ReleaseMode::kImmediate;
                      });
  }
  AttachRings();
}

void GuestPort::AttachRings() {
  ingress_.Attach(*rings_, FALCON_RING_INGRESS);
  deliver_.Attach(*rings_, FALCON_RING_DELIVER);
  egress_.Attach(*rings_, FALCON_RING_EGRESS);
  checkpoints_.Attach(rings_);
  // What the guest before said last is none of the next one's.
  if (commit_ != nullptr) commit_->GuestEnds();
}

void GuestPort::SetGuest(GuestMode mode, Op boot_op) {
  // What was said of an earlier boot opens nothing for this one.
  if (mode == GuestMode::kRunning && boot_op != boot_op_) return;
  // Nor does it end the wait for the guest that this one boots: who said it has not heard of the
  // boot yet.
  if (guest_ == GuestMode::kBooting && boot_op < boot_op_) return;
  if (mode == GuestMode::kRunning && guest_ != mode) SpeaksSince(boot_op);
  guest_ = mode;
  next_flow_tick_ = 0;
  if (commit_ != nullptr && mode != GuestMode::kRunning) commit_->GuestEnds();
}

void GuestPort::AdoptGuest(Op boot_op, Op since) {
  if (rings_ == nullptr || guest_ != GuestMode::kNone || boot_op < boot_op_) return;
  boot_op_ = boot_op;
  guest_ = GuestMode::kRunning;
  next_flow_tick_ = 0;
  // Without that state, the connections that FlowTable::Inherit has found are reset.
  if (PortState left; left.Parse(options_.left_state).ok())
    static_cast<void>(Load(left, clock_->Now()));
  SpeaksSince(since);
}

void GuestPort::LogCut(Op last) {
  if ((running() || passive()) && !options_.drops_cut_input)
    cut_input_.Cut(replication_->log(), last, needed_op(), std::max(delivered_op_, replays_until_));
  recovered_op_ = std::min(recovered_op_, last);
  delivered_op_ = std::min(delivered_op_, last);
  noted_op_ = std::min(noted_op_, last);
  input_op_ = std::min(input_op_, last);
  kept_.op = std::min(kept_.op, last);
  replays_until_ = std::min(replays_until_, last);
}

void GuestPort::LogBegunAnew(Op base) {
  recovered_op_ = std::min(recovered_op_, base);
  delivered_op_ = noted_op_ = base;
  input_op_ = replays_until_ = 0;
  guest_ = GuestMode::kNone;
  boot_op_ = 0;
  GoOn();
}

void GuestPort::Lead(Nanoseconds now) {
  if (flows_ == nullptr) return;
  flows_->SetRole(FlowRole::kPrimary);
  if (commit_ != nullptr) commit_->Lead();
  pace_.Begin(replication_->last_op(), now);
  queue_.Clear(now);
  hears_predecessor_ = true;
  ProposeUnproposed(now);
}

void GuestPort::StopLeading() {
  input_held_ = false;
  if (commit_ != nullptr) commit_->StopLeading();
  if (flows_ != nullptr) flows_->SetRole(FlowRole::kBackup);
}

int GuestPort::PollIngress(Nanoseconds now) {
  if (rings_ == nullptr) return 0;
  int frames = 0;
  ingress_held_ = ingress_blocked_ && ingress_.HasData();
  ingress_blocked_ = false;
  const bool leading = replication_->leading();
  if (leading) {
    LookAtPace(now);
    if (pool_waits_) ProposeUnproposed(now);
  } else {
    NoteLogged(now);
    if (passive()) frames += PollTaps(now);
  }
  if (leading && admit_input_ && running() && !input_held_) ProposeOwn(now);
  for (; frames < kFramesPerRound; ++frames) {
    if (leading && guest_ != GuestMode::kNone && (input_held_ || replays() || !HasRoomForInput())) {
      ingress_blocked_ = true;
      break;
    }
    if (now < NextBatchAt()) break;
    const Frame frame = ingress_.Front();
    if (frame.empty()) {
      hears_predecessor_ = false;
      break;
    }
    checkpoints_.AllowDirectInput(nullptr);
    if (!TakeIngress(frame, now)) {
      ingress_blocked_ = true;  // no room: the tap waits
      break;
    }
    ingress_.Pop();
  }
  ingress_.Release();
  if (leading) {
    noted_op_ = replication_->last_op();  // it came by this tap
    pace_.Proposed(noted_op_, now);
    if (frames < kFramesPerRound) batch_.Close(noted_op_, now);
  }
  if (ingress_.corrupt()) events_->Fail({"VM_LINK", "the ingress ring is corrupt"});
  return frames;
}

bool GuestPort::HasRoomForInput() const {
  if (BypassesLog()) return !queue_.full();
  return !backup_full_ && !pace_.InputWaits() && replication_->CanPropose();
}

bool GuestPort::Submit(Frame frame, Nanoseconds now) {
  if (!BypassesLog()) return replication_->AppendOwn(EntryKind::kFrame, frame);
  queue_.Push(frame, now);
  return true;
}

void GuestPort::ProposeOwn(Nanoseconds now) {
  // Ends of connections that only the flow table here knows to be over.
  while (replication_->CanPropose()) {
    const size_t length = flows_->TakeProposal(normalised_);
    if (length == 0 || !Submit(Frame(normalised_.data(), length), now)) break;
  }
  auto& queries = announcer_.queries();
  while (!queries.empty() && replication_->CanPropose() && Submit(queries.front(), now))
    queries.pop_front();
}

void GuestPort::NoteArrival(Frame frame) {
  if (IsHeard(frame)) ++frames_heard_;
  if (!isolated_ && frame.size() > 6 && std::memcmp(frame.data(), macs_.Of(frame).data(), 6) == 0)
    announcer_.Reached();
}

bool GuestPort::TakeIngress(Frame frame, Nanoseconds now) {
  if (lan_.Take(frame, now)) return true;
  const bool leading = replication_->leading();
  NoteArrival(frame);
  if (isolated_) return true;
  size_t length = 0;
  const bool wanted = guest_ != GuestMode::kNone && !(hears_predecessor_ && IsOfGuest(frame)) &&
                      (leading ? admit_input_ && guest_ == GuestMode::kRunning : Pools());
  if (wanted && flows_->Admit(frame, normalised_, &length, now) == Admission::kPropose) {
    const Frame normalised(normalised_.data(), length);
    const bool datagram = leading && IsDatagram(normalised);
    if (!leading) {
      pool_->Saw(normalised, now);
    } else if (BypassesLog() && datagram) {
      if (!queue_.PushDatagram(normalised, deliver_.Waiting(CardOf(frame)), now))
        ++datagrams_dropped_;
    } else if (BypassesLog()) {
      queue_.Push(normalised, now);
    } else if (datagram && pace_.DropsDatagram(delivered_op_, deliver_.Waiting(CardOf(frame)))) {
      pace_.DroppedDatagram(delivered_op_, now);
      ++datagrams_dropped_;
    } else if (!ProposeAdmitted(normalised)) {
      return false;
    } else if (datagram) {
      pace_.ProposedDatagram(replication_->last_op());
    }
  }
  ++frames_in_;
  return true;
}

void GuestPort::LookAtPace(Nanoseconds now) {
  if (now < next_pace_look_) return;
  next_pace_look_ = now + kPaceLook;
  // What waits outside is heard, too.
  if (ingress_held_ && now >= next_held_heard_) {
    next_held_heard_ = now + kHeldHeard;
    ++frames_heard_;
  }
  for (PeerId member = 0; member < replication_->members(); ++member) {
    const bool own = member == options_.self;
    const bool spare = !own && commit_ != nullptr && commit_->IsSpare(member);
    pace_.Look(member, own ? delivered_op_ : replication_->DeliveredBy(member, now), own, now,
               spare);
  }
  pace_.Judge();
  queue_.Look(now);
  // A paused backup loses its guest when half of its log waits for it. Load must not cost that.
  backup_full_ = false;
  for (PeerId member = 0; member < replication_->members(); ++member) {
    std::optional<Op>& from = spared_from_[member];
    const std::optional<Op> delivered = replication_->DeliveredBy(member, now);
    // While it is paused it reports the commit op, so its position before that counts.
    if (!watcher_->Spares(member)) {
      from.reset();
    } else if (!from.has_value()) {
      from = delivered;
    }
    if (delivered.has_value() && from.has_value() && replication_->log().Fills(*from + 1, 4))
      backup_full_ = true;
  }
}

// Frames that reach the VM's host from elsewhere: to its address, or asking for it.
bool GuestPort::IsHeard(Frame frame) const {
  const auto* mac = macs_.Of(frame).data();
  if (frame.size() < kEthernetHeaderBytes || std::memcmp(frame.data() + 6, mac, 6) == 0)
    return false;
  const size_t card = CardOf(frame);
  const size_t type_at = kMacsBytes + (card == 0 ? 0 : kCardTagBytes);
  const uint16_t type = Load16(frame, type_at);
  // By a switch that learns, only the primary's tap sees what is meant for the VM. A firewall that
  // keeps clients away lets their questions for its address through, so these say nothing.
  if (std::memcmp(frame.data(), mac, 6) == 0) return options_.keep_unproposed && type != kEtherArp;
  const size_t target_at = type_at + 26;
  return !options_.keep_unproposed && type == kEtherArp && frame.size() >= target_at + 4 &&
         card < options_.announced.size() && options_.announced[card] != 0 &&
         std::memcmp(frame.data() + target_at, &options_.announced[card], 4) == 0;
}

bool GuestPort::ProposeAdmitted(Frame frame) {
  for (auto said = flows_->ReleasedBefore(); !said.empty(); said = flows_->ReleasedBefore()) {
    if (!replication_->AppendOwn(EntryKind::kReleased, said)) return false;
    flows_->ReleasedLogged();
  }
  if (replication_->forces()) batch_.Add(frame, clock_->Now());
  return replication_->AppendOwn(EntryKind::kFrame, frame);
}

// What the log has grown by strikes out what this tap has shown.
void GuestPort::NoteLogged(Nanoseconds now) {
  const MemoryLog& log = replication_->log();
  noted_op_ = std::max(noted_op_, log.first_op() - 1);
  while (noted_op_ < log.last_op()) {
    const auto entry = log.Entry(++noted_op_);
    const EntryHeader header = ReadEntryHeader(entry);
    if (header.kind != EntryKind::kFrame || !options_.keep_unproposed) continue;
    NoteLoggedFrame(entry.subspan(kEntryHeaderBytes, header.payload_length), now);
  }
}

// A backup pools a SYN without the mark if only the primary's full table made it pass. Proposed
// again, it would open a flow on the established connection.
void GuestPort::NoteLoggedFrame(Frame frame, Nanoseconds now) {
  pool_->Logged(frame, now);
  const Packet packet = ParseFrame(frame);
  if (packet.kind != PacketKind::kTcp || !packet.Has(kTcpSyn) || !HasPassMark(frame, packet))
    return;
  std::memcpy(normalised_.data(), frame.data(), packet.end);
  pool_->Logged(Frame(normalised_).first(CleanSyn(normalised_, packet)), now);
}

// The frames that the network sent to the dead primary, which this replica's tap has seen and the
// log has not.
void GuestPort::ProposeUnproposed(Nanoseconds now) {
  NoteLogged(now);
  pool_waits_ = replays();
  if (!options_.keep_unproposed || pool_waits_) return;
  if (guest_ != GuestMode::kRunning || !admit_input_ || !Pools()) {
    pool_->Clear();
    return;
  }
  struct Taker {
    GuestPort* port;
    Nanoseconds now;
  } taker{this, now};
  pool_->Drain(
      now,
      [](void* context, Frame frame) {
        const auto& [port, at] = *static_cast<Taker*>(context);
        return port->ProposePooled(frame, at);
      },
      &taker);
  pool_->Clear();
}

// What a backup kept was judged by a backup; now it is judged as a primary judges. False: no room.
bool GuestPort::ProposePooled(Frame frame, Nanoseconds now) {
  if (IsOfGuest(frame)) return true;
  size_t length = 0;
  if (flows_->Admit(frame, normalised_, &length, now) != Admission::kPropose) return true;
  if (!ProposeAdmitted(Frame(normalised_.data(), length))) return false;
  ++pool_proposed_;
  return true;
}

bool GuestPort::MayDeferLog() const {
  if (!delivers_early_) return false;
  if (replication_->leading()) return running() && !input_held_ && !commit_->NeedsCommits();
  return (running() || passive()) && replication_->PrimaryAwaits() == Awaits::kBackups;
}

bool GuestPort::MayDeliver(Op op) const {
  if (op <= replication_->commit_op()) return true;
  const MemoryLog& log = replication_->log();
  return delivers_early_ && (running() || passive()) && log.Holds(op) &&
         ReadEntryHeader(log.Entry(op)).kind == EntryKind::kFrame;
}

int GuestPort::PollDelivery(Nanoseconds now) {
  int taken = 0;
  deliver_blocked_ = awaits_guest_ = false;
  if (held_op_ != 0 || resting_) return 0;
  deliver_.Look(now);
  const MemoryLog& log = replication_->log();
  for (; DeliverCutInput(&taken, now) && taken < kFramesPerRound; ++taken) {
    if (!MayDeliver(delivered_op_ + 1)) break;
    // The frames that waited at a checkpoint have to be copied before they are overwritten.
    if (checkpoints_.Answered()) break;
    const Op op = delivered_op_ + 1;
    if (!log.Holds(op)) {
      // Only entries from before this replica's start are not in memory: there is no guest to take
      // them.
      FALCON_CHECK(op <= recovered_op_ || guest_ == GuestMode::kNone);
      ++delivered_op_;
      continue;
    }
    const auto entry = log.Entry(op);
    const EntryHeader header = ReadEntryHeader(entry);
    const auto payload = entry.subspan(kEntryHeaderBytes, header.payload_length);
    if (!DeliverEntry(header, payload, now)) break;
    delivered_op_ = op;
    if (header.kind == EntryKind::kVmSync && watcher_->StandsBehind(op, payload)) {
      held_op_ = op;
      held_since_ = clock_->Now();
      break;
    }
  }
  if (!queue_.empty()) taken += DeliverQueued(now);
  if (commit_ != nullptr && taken > 0) commit_->InputDelivered();
  catches_up_ = catches_up_ && delivered_op_ < replication_->commit_op();
  if (guest_ == GuestMode::kRunning && held_op_ == 0 && now >= next_flow_tick_)
    next_flow_tick_ = flows_->Tick(now);
  if (rings_ != nullptr) deliver_.Ring();
  return taken;
}

// They do not wait for control entries, whose commit may need a distant witness.
int GuestPort::DeliverQueued(Nanoseconds now) {
  if (!replication_->leading() || !running()) queue_.Clear(now);
  if (held_op_ != 0 || view_start() == 0) return 0;
  int frames = 0;
  for (; frames < kFramesPerRound && !queue_.empty() && !checkpoints_.Answered(); ++frames) {
    commit_->RequireCheckpoints();
    if (!DeliverFrame(queue_.Front(), now)) break;
    queue_.Pop();
    ++unlogged_frames_;
  }
  return frames;
}

bool GuestPort::DeliverCutInput(int* taken, Nanoseconds now) {
  if (cut_input_.empty() || passive()) return true;
  if (!running()) cut_input_.Clear();
  for (; !cut_input_.Next(delivered_op_).empty(); ++*taken) {
    if (*taken == kFramesPerRound || !DeliverFrame(cut_input_.Next(delivered_op_), now))
      return false;
    cut_input_.Pop();
  }
  return true;
}

bool GuestPort::DeliverEntry(const EntryHeader& header, std::span<const std::byte> payload,
                             Nanoseconds now) {
  const bool running = guest_ == GuestMode::kRunning;
  if (header.op <= replays_until_ && header.kind != EntryKind::kFrame) return true;
  switch (header.kind) {
    case EntryKind::kVmSync:
      // A session's pause must not overtake a checkpoint of the stream.
      if (running && replication_->leading() && checkpoints_.outstanding()) return false;
      break;
    case EntryKind::kFrame:
      input_op_ = std::max(input_op_, header.op);
      return DeliverFrame(payload, now);
    case EntryKind::kReleased:
      if (!running || flows_->HasSaid(payload, now)) return true;
      awaits_guest_ = true;
      LookAhead(header.op, now);
      return false;
    case EntryKind::kViewStart:
      if (running && !flows_->HasAnswered(now)) return !(awaits_guest_ = true);
      break;
    default:
      break;
  }
  DeliverControl(header, payload, now);
  return true;
}

// What clients acknowledge behind an entry that waits for the guest may be what the guest waits
// for.
void GuestPort::LookAhead(Op waiting, Nanoseconds now) {
  if (now < next_look_ahead_) return;
  next_look_ahead_ = now + kAwaitedLook;
  const MemoryLog& log = replication_->log();
  const Op until = std::min(waiting + kEntriesAhead, replication_->commit_op());
  for (Op op = waiting + 1; op <= until; ++op) {
    const auto entry = log.Entry(op);
    const EntryHeader header = ReadEntryHeader(entry);
    if (header.kind == EntryKind::kFrame)
      flows_->Foresee(entry.subspan(kEntryHeaderBytes, header.payload_length));
  }
}

bool GuestPort::DeliverFrame(std::span<const std::byte> frame, Nanoseconds now) {
  lan_.Learn(frame);
  if (guest_ == GuestMode::kNone || passive()) return true;
  if (guest_ == GuestMode::kBooting) return false;
  if (deliver_.IsFull()) {
    deliver_blocked_ = true;
    return false;
  }
  deliver_.BeginBurst();
  awaits_guest_ =
      !flows_->Deliver(options_.input_filter ? options_.input_filter(frame) : frame, now);
  return !awaits_guest_;
}

void GuestPort::DeliverControl(const EntryHeader& header, std::span<const std::byte> payload,
                               Nanoseconds now) {
  deliver_.Ring();  // ends the burst: a vm-sync captures the ring
  if (header.kind == EntryKind::kOutputCheck && guest_ == GuestMode::kRunning)
    flows_->TakeCheck(header.op, payload, now);
  if (header.kind == EntryKind::kViewStart) {
    started_view_ = header.view;
    view_start_ = header.op;
  }
  if (header.kind == EntryKind::kVmBoot && rings_ != nullptr) {
    flows_->Reset();
    // Byte 0 is how guests are booted (src/guest/boot-policy.ts): each, or only the primary's.
    const bool clone = !payload.empty() && payload[0] == std::byte{1};
    const bool here = replication_->leading() && header.view == replication_->view();
    guest_ = clone && !here ? GuestMode::kNone : GuestMode::kBooting;
    boot_op_ = header.op;
    // Others may take longer to boot, and hold nobody back meanwhile.
    if (here) pace_.Begin(replication_->last_op(), now);
  }
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kControl);
  event.entry_kind = header.kind;
  event.view = header.view;
  event.op = header.op;
  event.bytes.assign(payload.begin(), payload.end());
}

bool GuestPort::CaughtUp() const {
  const Op start = replication_->view_start_op();
  return replication_->commit_op() >= start && delivered_op_ >= start &&
         guest_ == GuestMode::kRunning && deliver_.Empty();
}

void GuestPort::TakeOver(Nanoseconds now) {
  announcer_.Begin(now);
  Announce(now);
  flows_->TakeOver(now);
}

bool GuestPort::ArmWake() {
  if (rings_ == nullptr) return false;
  bool work = false;
  // Input that is held back must not keep this replica awake.
  batch_waited_ = clock_->Now() < NextBatchAt();
  // A backup only pools its input, which can wait until the same frames arrive in the log.
  const bool follows = replication_->role() == PlaneRole::kFollowing;
  if (!ingress_blocked_ && !batch_waited_ && !follows) work = ingress_.WaitForData();
  if (!egress_waits() && egress_.WaitForData()) work = true;
  if (deliver_blocked_ && deliver_.WaitForRoom()) work = true;
  return work;
}

void GuestPort::DisarmWake() {
  if (rings_ == nullptr) return;
  ingress_.StopWaiting();
  egress_.StopWaiting();
}

Nanoseconds GuestPort::NextDeadline(Nanoseconds now) const {
  Nanoseconds input = batch_waited_ || now < NextBatchAt() ? NextBatchAt() : now + kSecond;
  if (commit_ != nullptr && running()) input = std::min(input, commit_->input_mark_due());
  // Flows rest while delivery does: a tick that is due already must not keep this thread awake.
  if (guest_ != GuestMode::kRunning || held_op_ != 0 || resting_) return input;
  const Nanoseconds next = std::min({input, next_flow_tick_, deliver_.NextLook(now)});
  // What the guest says wakes this replica; that it says nothing, only time tells.
  return awaits_guest_ ? std::min(next, now + kAwaitedLook) : next;
}

void GuestPort::FillSnapshot(PlaneSnapshot* s) const {
  s->delivered_op = std::min(delivered_op_, std::max(replication_->commit_op(), recovered_op_));
  s->guest = guest_;
  lan_.FillSnapshot(&s->lan);
  s->lan.input_waits = ingress_held_;
  s->doorbells = deliver_.doorbells();
  s->frames_in = frames_in_;
  s->frames_out = frames_out_;
  s->frames_gated = frames_gated_;
  s->wire_errors = wire_errors_;
  s->pool_proposed = pool_proposed_;
  s->frames_heard = frames_heard_;
  s->datagrams_dropped = datagrams_dropped_;
  for (PeerId member = 0; member < replication_->members(); ++member)
    s->late_guests += pace_.excused(member) ? 1 : 0;
  if (flows_ == nullptr) return;
  s->behind = flows_->behind();
  if (commit_ != nullptr) commit_->FillSnapshot(s);
  s->flows = flows_->counters();
  // The time for which a resync has paused the guest does not count as its silence.
  for (Nanoseconds* since : {&s->flows.asked_since, &s->flows.refuses_since}) {
    if (resting_ && *since != 0) *since += clock_->Now() - rested_since_;
  }
  const auto outputs = flows_->Applications();
  s->outputs.assign(outputs.begin(), outputs.end());
  s->pool_frames = pool_->frames();
}

}  // namespace falcon
