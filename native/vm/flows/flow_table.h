// Flows: one client, 2f+1 guests.
//
// Each guest's TCP stack picks its own initial sequence number, so the client's acknowledgements
// fit only the guest it talks to. Every replica keeps a flow table that translates between wire
// space (what the client sees) and guest space. The table is a state machine driven by one thread:
// frames and time come in, frames go out through a sink, it never waits and allocates nothing per
// frame (everything it needs is allocated, bounded, when it is made).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <vector>

#include "os/clock.h"
#include "os/status.h"
#include "vm/flow_options.h"
#include "vm/packet/packet.h"

namespace falcon {

// What this guest has said on a connection, up to a place. Whoever has said the same makes the same
// mark.
struct OutputMark {
  uint64_t flow;   // names the connection; 0: `place` names a whole frame (frame_content.h)
  uint64_t place;  // twice the bytes said so far, and one more behind the end of the stream
  uint64_t hash;   // of all up to there
};
// Which mark tells that a frame has been said.
struct OutputPlace {
  uint32_t slot = 0;  // of this table; `flow` and `place` as in OutputMark
  uint16_t port = 0;  // the guest's
  uint64_t flow = 0, place = 0;
};

// Where the table's frames go. A frame is valid during the call only. Called from inside Deliver,
// FromGuest, TakeOver, GuestWritable and Tick, never re-entrantly; ToWire also from inside Admit
// (the challenge to a SYN on a live flow).
class FlowSink {
 public:
  virtual ~FlowSink() = default;
  // To this replica's own guest. Returns false if the deliver ring is full: the table keeps what it
  // may (held input) or counts it as dropped_to_guest.
  virtual bool ToGuest(Frame frame) = 0;
  // The guest's NIC with this number takes large frames (vm/packet/large_frame.h).
  [[nodiscard]] virtual bool TakesLargeFrames(size_t /*card*/) const { return false; }
  // To the network, in wire space; the caller decides by role, lease and gate whether it leaves.
  virtual void ToWire(Frame frame) = 0;
  // The same for a frame that tells nothing of the guest's state that was not told before:
  // acknowledgements, handshakes, who has which address, what was said once.
  virtual void ToWireAtOnce(Frame frame) { ToWire(frame); }
  // With `compared`: the guest has said more on the connection in this slot, from this port.
  virtual void Said(const OutputMark& /*mark*/, uint32_t /*slot*/, uint16_t /*port*/) {}
  // False: no other guest's output is compared with this one's, and Said is not called.
  [[nodiscard]] virtual bool WantsMarks() const { return true; }
  // No backup is active, and each holds as much of a connection's input as this replica does.
  [[nodiscard]] virtual bool AllowsWideWindows() const { return false; }
  // Output has recently waited long for the backups.
  [[nodiscard]] virtual bool RespondsSlowly() const { return false; }
  // How long the guest has been at work, in all, or has waited for a processor; negative: not
  // known. Seldom asked.
  [[nodiscard]] virtual Nanoseconds GuestBusy() { return -1; }
};

struct OutputApplication;
class Stations;

enum class FlowRole : uint8_t { kBackup, kPrimary };

enum class Admission : uint8_t {
  kPropose,   // propose the normalised frame
  kNotForUs,  // other unicast destination, our own source address, runt, too long: drop
  kHold,      // may not be proposed now: drop, TCP repeats it (an ACK that does not fit the SYN-ACK
              // this primary released)
  kKept,      // a fragment of a segment that is not whole yet: drop, the table has kept it
};

// Why a flow of this replica no longer equals the primary's; healed by state transfer.
enum class FlowDivergence : uint8_t { kNone, kNoSynAck, kHoldBound, kReset };

// An open connection as every replica should have it, whatever numbers its guest counts by.
// Compared as bytes.
struct FlowFacts {
  std::array<uint8_t, 16> client, vm;
  uint16_t client_port, vm_port;
  uint32_t client_iss, wire_iss;  // as the log defines them
  uint32_t client_ack;            // the highest of the log
  uint32_t said;                  // how far this guest's output has come, in wire space
  uint32_t diverged;              // FlowDivergence
};
static_assert(sizeof(FlowFacts) == 56);

// One item of a `released` entry: behind which position of the wire space the network has heard
// nothing yet on a connection.
struct ReleasedItem {
  std::array<uint8_t, 16> client, vm;
  uint16_t client_port, vm_port;
  uint32_t position;
};
static_assert(sizeof(ReleasedItem) == 40);

struct FlowCounters {
  uint64_t frames_admitted = 0, frames_refused = 0;
  uint64_t frames_delivered = 0;  // log frames taken by Deliver
  uint64_t frames_to_guest = 0;   // frames made for the guest, re-offers and local ACKs included
  uint64_t frames_from_guest = 0, frames_to_wire = 0;
  uint64_t reoffered = 0, local_acks = 0, clamped_acks = 0, held = 0;
  uint64_t neighbour_answers = 0;
  uint64_t retained_resent = 0, retain_dropped = 0;
  uint64_t flows = 0, half_open = 0, flows_opened = 0, flows_closed = 0, evicted_half_open = 0,
           refused_full = 0;
  uint64_t max_flows = 0, max_half_open = 0;
  uint64_t passed = 0;  // SYNs that got no flow
  uint64_t stations = 0, stations_evicted = 0;
  uint64_t evicted_idle = 0;       // open connections that made room in a full table
  uint64_t evicted_crowd = 0;      // those of a host with many, for a host with few
  uint64_t cookies_sent = 0;       // for SYNs that found no room beside younger ones
  uint64_t cookies_taken = 0;      // those whose client answered
  uint64_t ends_proposed = 0;      // connections that only the primary knew to be over
  uint64_t fragments = 0;          // taken in either direction
  uint64_t reassembled = 0;        // segments made of them
  uint64_t fragments_lost = 0;     // packets that never became whole
  uint64_t errors_translated = 0;  // ICMP errors about segments of flows
  uint64_t diverged = 0;           // flows counted as diverged
  uint64_t answers_awaited = 0;    // times that input waited for an answer of this guest
  uint64_t answers_shorter = 0;    // answers that were shorter than the primary's
  uint64_t answers_missed = 0;     // answers that were waited for in vain
  uint64_t output_gaps = 0;        // segments of the guest that came before their predecessors
  uint64_t malformed = 0, dropped_to_guest = 0;
  uint64_t forged = 0;  // frames of the guest with a source that is not its own
  uint64_t retained_bytes = 0, held_bytes = 0;  // now
  // Of the service that is watched: since when this guest was given what the service sees, and has
  // said nothing new on any of its connections; since when it was asked for a connection, and has
  // taken none. 0: it has.
  Nanoseconds asked_since = 0, refuses_since = 0;
};

class FlowTable {
 public:
  virtual ~FlowTable() = default;

  // Before anything else, or never: from now on `record`, of FlowRecordBytes, lists the connections
  // that cannot go on without this table. Those that an earlier table has listed there are reset.
  virtual void Inherit(std::span<std::byte> record, Nanoseconds now) = 0;

  // ---- primary, before a frame is proposed
  // Looks at a frame from the network. On kPropose the frame to propose is in `normalised`
  // (capacity at least frame.size(), and kMaxFrameBytes for segments that come as fragments; its
  // length is written to *length): SYN options that carry per-stack state are taken out, fragments
  // are put together, the checksum is right again. Also used, with role kBackup, to
  // normalise frames for the pool of unproposed frames (then never kHold; a SYN that a primary
  // would have challenged is kNotForUs).
  virtual Admission Admit(Frame frame, std::span<std::byte> normalised, size_t* length,
                          Nanoseconds now) = 0;

  // What the table itself wants in the log, as if the network had sent it: ends of connections that
  // only this primary knows to be over. Writes one frame (capacity: kMaxFrameBytes) and returns its
  // length, or 0.
  [[nodiscard]] virtual size_t TakeProposal(std::span<std::byte> into) = 0;

  // ---- every replica
  // Takes the log's next frame, committed or not, and offers it to this replica's guest as it can
  // take it. False: this guest is so far behind that nothing more can be kept for it. The frame has
  // to be delivered again, before any other; within OutputOptions::wait either the guest goes on or
  // the frame is taken all the same.
  virtual bool Deliver(Frame frame, Nanoseconds now) = 0;
  // The guest has been given a segment that began like this one, past the table.
  virtual void NoteDirect(Frame frame, Nanoseconds now) = 0;
  // Takes a frame that this replica's guest sent. Calls ToWire with what the client expects. On a
  // backup it also retains unacknowledged payload, and answers the guest's neighbour questions
  // through ToGuest.
  virtual void FromGuest(Frame frame, Nanoseconds now) = 0;
  // Re-offers, local ACKs, expiry. Returns the next time that it wants to be called (at most now +
  // 1 s).
  virtual Nanoseconds Tick(Nanoseconds now) = 0;
  // The sink can take frames again after ToGuest returned false.
  virtual void GuestWritable(Nanoseconds now) = 0;

  // Learned from this guest's frames. Reset and Load clear them, and Save leaves them out.
  [[nodiscard]] virtual Stations& stations() = 0;

  // With `synchronised`: a frame of this guest has left.
  virtual void Left(Frame frame) = 0;
  // With `compared`: the place of a frame that is about to leave. `flow` 0: of no connection that
  // is compared by its bytes.
  [[nodiscard]] virtual OutputPlace PlaceOf(Frame frame) = 0;
  // The client of that connection has reset it, or it is forgotten: nobody hears what is said.
  [[nodiscard]] virtual bool IsOver(const OutputPlace& place) = 0;
  // Says again, through Said, what clients have not acknowledged: somebody else listens now.
  virtual void RepeatMarks() = 0;
  [[nodiscard]] virtual size_t slots() const = 0;
  // No connection has a flow, so all segments pass unchanged.
  [[nodiscard]] virtual bool IsEmpty() const = 0;

  virtual void SetRole(FlowRole role) = 0;
  // The gate of this new primary has just opened: sends retained, unacknowledged output of every
  // flow through ToWire at once (SYN-ACKs of half-open flows included).
  virtual void TakeOver(Nanoseconds now) = 0;

  // This guest has stood still for `span`, and nothing was delivered or ticked meanwhile: it has as
  // much more time for all that it owes.
  virtual void Stood(Nanoseconds span, Nanoseconds now) = 0;

  // This guest is a copy of one that has owed an answer since then; 0: that owed none.
  virtual void Owes(Nanoseconds since) = 0;

  // Forgets everything (the guest starts anew).
  virtual void Reset() = 0;

  // ---- answers before questions (flow_answers.cc)
  // On the primary, after Admit has said kPropose: what has to stand in the log before that frame,
  // as the payload of a `released` entry: how far the output on other connections has been released
  // since the log said so last. Empty: nothing. To be asked until it is.
  virtual std::span<const std::byte> ReleasedBefore() = 0;
  // What ReleasedBefore returned is in the log.
  virtual void ReleasedLogged() = 0;
  // On every replica, at its place in the order of Deliver: whether this guest has said as much.
  // False: nothing behind the entry may be delivered yet; it is to be asked again when the guest
  // has said something, and now and then.
  virtual bool HasSaid(std::span<const std::byte> released, Nanoseconds now) = 0;
  // Meanwhile: a committed frame whose turn has not come. If it acknowledges what is waited for,
  // the guest is told that much, since it may not send more before.
  virtual void Foresee(Frame frame) = 0;
  // At the start of a view: whether this guest has answered what it was asked in the views before,
  // as far as that can be known. False: as with HasSaid.
  virtual bool HasAnswered(Nanoseconds now) = 0;
  // This guest did not say in time what the primary's had said, and was given what comes behind it:
  // it may have taken inputs in an order that contradicts what clients know. Until it is a copy
  // again.
  [[nodiscard]] virtual bool behind() const = 0;

  // ---- comparing outputs (vm/flows/checks/output_check.h)
  // On the primary: appends the payload of a check of what is due, and what was said before each of
  // its positions (2 bytes of length, bytes). False: nothing is due.
  virtual bool CollectChecks(uint16_t self, Nanoseconds now, std::vector<std::byte>* payload,
                             std::vector<std::byte>* tails) = 0;
  // Takes a check of the log, at its place in the order of Deliver.
  virtual void TakeCheck(uint64_t op, std::span<const std::byte> payload, Nanoseconds now) = 0;
  [[nodiscard]] virtual bool HasVerdicts() const = 0;
  // VerdictRecords with their tails, each told once.
  virtual void TakeVerdicts(std::vector<std::byte>* out) = 0;
  [[nodiscard]] virtual std::span<const OutputApplication> Applications() const = 0;

  // ---- state transfer: a guest that became a byte-for-byte copy of another's goes on with a copy
  // of that replica's table.
  // Appends the whole state: flows, what is held and retained, neighbours, SYNs under way. Role and
  // counters are the replica's own and not part of it; times are relative to `now`.
  virtual void Save(std::vector<std::byte>* out, Nanoseconds now) = 0;
  // Appends what has changed since the last call, for a FlowMirror; with `all`, and the first time,
  // everything. Save does not affect it. Stood, SetRole, TakeOver and Load change every flow.
  virtual void SaveChanges(std::vector<std::byte>* out, bool all, Nanoseconds now) = 0;
  // Takes the place of everything that this table has. The bytes may come from anywhere: they are
  // checked as a whole first, and with FLOW_STATE nothing has changed. A table that does not serve
  // itself takes what a primary's client was to repeat upon itself. Calls no sink.
  [[nodiscard]] virtual Status Load(std::span<const std::byte> state, Nanoseconds now) = 0;

  // Appends the connections that are open and known to the log. Half-open and closed ones stay or
  // go by each replica's own clock.
  virtual void Facts(std::vector<FlowFacts>* out) const = 0;

  [[nodiscard]] virtual FlowCounters counters() const = 0;
};

std::unique_ptr<FlowTable> MakeFlowTable(const FlowOptions& options, FlowSink* sink);
[[nodiscard]] size_t FlowRecordBytes(const FlowOptions& options);

}  // namespace falcon
