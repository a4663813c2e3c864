// Frames from the network and from two guests, through the flow tables of a primary and a backup.
#include <utility>

#include "flow_fuzz_frames.h"
#include "fuzz/table.h"
#include "vm/flows/state/flow_mirror.h"
#include "vm/lan/ingress_pool.h"
#include "vm/packet/ack_run.h"

namespace falcon::fuzz {
namespace {

enum class Step : uint8_t {
  kFromNetwork,
  kFromPrimary,
  kFromBackup,
  kWait,
  kGuestFull,
  kFailover,
  kCheckpoint,
  kCount
};

Bytes TakeFrame(Input& input) {
  const bool seal = input.Usually();
  Bytes frame = input.Chunk();
  if (frame.empty()) frame.resize(1);  // no ring carries an empty one
  const Packet packet = ParseFrame(frame);
  if (packet.kind != PacketKind::kTcp) return frame;
  FALCON_CHECK(packet.tcp_at + kTcpHeaderBytes <= packet.payload_at);
  FALCON_CHECK(packet.payload_at <= packet.end && packet.end <= frame.size());
  if (seal) FillTcpChecksums(frame, packet);
  return frame;
}

class Cluster {
 public:
  explicit Cluster(bool compared)
      : compared_(compared),
        first_(FlowRole::kPrimary, compared),
        second_(FlowRole::kBackup, compared) {}

  void Run(Input& input) {
    now_ += 10 * kMicrosecond;
    switch (input.Choose<Step>()) {
      case Step::kFromNetwork:
        return FromNetwork(TakeFrame(input));
      case Step::kFromPrimary:
        return primary()->FromGuest(TakeFrame(input), now_);
      case Step::kFromBackup:
        return backup()->FromGuest(TakeFrame(input), now_);
      case Step::kWait:
        return Wait(input.Take<uint16_t>() * kMillisecond);
      case Step::kGuestFull:
        return backup().SetGuestFull(input.Usually(), now_);
      // Each of these costs as much as a hundred frames.
      case Step::kFailover:
        if (++failovers_ <= 2) Failover();
        return;
      default:
        if (++checkpoints_ <= 2) Checkpoint();
    }
  }

 private:
  Table& primary() { return first_leads_ ? first_ : second_; }
  Table& backup() { return first_leads_ ? second_ : first_; }

  // Empty: the table does not admit it.
  Bytes Admit(Table& table, Frame frame) {
    static Bytes room(kMaxFrameBytes);
    size_t length = 0;
    const bool admitted = table->Admit(frame, room, &length, now_) == Admission::kPropose;
    FALCON_CHECK(admitted == (length > 0) && length <= room.size());
    return {room.begin(), room.begin() + static_cast<ptrdiff_t>(length)};
  }

  void FromNetwork(Frame frame) {
    if (const Bytes pooled = Admit(backup(), frame); !pooled.empty()) pool_->Saw(pooled, now_);
    Propose(frame);
  }

  void Propose(Frame frame) {
    const Bytes admitted = Admit(primary(), frame);
    if (admitted.empty()) return;
    const Packet packet = ParseFrame(admitted);
    FALCON_CHECK(packet.kind != PacketKind::kMalformed);
    FALCON_CHECK(packet.kind != PacketKind::kTcp || TcpChecksumsAreRight(admitted, packet));
    while (true) {
      const auto released = primary()->ReleasedBefore();
      if (released.empty()) break;
      if (!backup()->HasSaid(released, now_)) backup()->Foresee(admitted);
      primary()->ReleasedLogged();
    }
    Commit(admitted);
  }

  void Commit(Frame frame) {
    pool_->Logged(frame, now_);
    if (!acks_.Add(frame)) static_cast<void>(acks_.Take());
    primary().Deliver(frame, &now_);
    backup().Deliver(frame, &now_);
  }

  void Wait(Nanoseconds time) {
    now_ += time;
    for (Table* table : {&first_, &second_}) FALCON_CHECK((*table)->Tick(now_) <= now_ + kSecond);
    static Bytes room(kMaxFrameBytes);
    if (const size_t length = primary()->TakeProposal(room); length > 0)
      Commit(Frame(room).first(length));
    Bytes check, tails;
    if (!compared_ && primary()->CollectChecks(0, now_, &check, &tails))
      backup()->TakeCheck(++checks_, check, now_);
    if (Bytes verdicts; backup()->HasVerdicts()) backup()->TakeVerdicts(&verdicts);
  }

  void Failover() {
    primary().SetRole(FlowRole::kBackup, now_);
    first_leads_ = !first_leads_;
    static_cast<void>(primary()->HasAnswered(now_));
    primary().SetRole(FlowRole::kPrimary, now_);
    std::vector<Bytes> left;
    const auto keep = [](void* context, Frame frame) {
      static_cast<std::vector<Bytes>*>(context)->emplace_back(frame.begin(), frame.end());
      return true;
    };
    pool_->Drain(now_, keep, &left);
    for (const Bytes& frame : left) Propose(frame);
  }

  // Whatever frames have made of a table, its deltas add up to its state, and a backup can load it.
  void Checkpoint() {
    Bytes delta, assembled;
    const Bytes saved = first_.Save(now_);
    first_->SaveChanges(&delta, false, now_);
    FALCON_CHECK(mirror_.Apply(delta).ok());
    mirror_.Assemble(&assembled);
    FALCON_CHECK(assembled == saved);
    FALCON_CHECK(Table(FlowRole::kBackup, compared_)->Load(saved, now_).ok());
  }

  bool compared_;
  Table first_, second_;
  bool first_leads_ = true;
  Nanoseconds now_ = kStart;
  uint64_t checks_ = 0;
  int failovers_ = 0, checkpoints_ = 0;
  AckRun acks_;
  FlowMirror mirror_;
  std::unique_ptr<IngressPool> pool_ = MakeIngressPool({.max_frames = 8, .max_bytes = 8 << 10});
};

void Run(Input input) {
  Cluster cluster(input.Usually());
  while (!input.empty()) cluster.Run(input);
}

// One connection from its SYN to its FINs, with a failover in the middle.
Seed Connection(bool compared, bool v6) {
  Seed seed;
  seed.Put(compared);
  const auto say = [&](Step step, Seq seq, Seq ack, uint8_t flags, const char* text) {
    const bool syn = (flags & kTcpSyn) != 0;
    seed.Put(step).Put(true).Chunk(
        sim::Make({.from_guest = step != Step::kFromNetwork,
                   .v6 = v6,
                   .seq = seq,
                   .ack = ack,
                   .flags = flags,
                   .options = sim::FromHex(syn ? "020405b4010303020402" : ""),
                   .payload = sim::Text(text)}));
  };
  say(Step::kFromNetwork, 1000, 0, kTcpSyn, "");
  say(Step::kFromPrimary, 5000, 1001, kTcpSyn | kTcpAck, "");
  say(Step::kFromBackup, 9000, 1001, kTcpSyn | kTcpAck, "");
  say(Step::kFromNetwork, 1001, 5001, kTcpAck | kTcpPsh, "PING");
  say(Step::kFromPrimary, 5001, 1005, kTcpAck | kTcpPsh, "Date: 20260101 PONG");
  seed.Put(Step::kCheckpoint).Put(Step::kWait).Put(uint16_t{1100});
  say(Step::kFromBackup, 9001, 1005, kTcpAck | kTcpPsh, "Date: 20260102 PONG");
  seed.Put(Step::kFailover);
  say(Step::kFromNetwork, 1005, 5020, kTcpAck | kTcpFin, "");
  say(Step::kFromPrimary, 9020, 1006, kTcpAck | kTcpFin, "");
  say(Step::kFromNetwork, 1006, 5021, kTcpAck, "");
  return seed.Put(Step::kWait).Put(uint16_t{61000}).Put(Step::kCheckpoint);
}

// Many connections, fragments, ICMP errors, ARP and neighbour discovery.
Seed Traffic(uint64_t number) {
  test::FuzzFrames frames(number, true);
  Seed seed;
  seed.Put(number % 2 == 0);
  for (size_t i = 0; i < 36; ++i) {
    const Bytes frame = i % 3 == 0 ? frames.OfClient() : frames.OfGuest(i % 3 - 1);
    if (frame.size() < 600) seed.Put(static_cast<Step>(i % 3)).Put(true).Chunk(frame);
  }
  seed.Put(Step::kWait).Put(uint16_t{30});
  return number % 4 == 0 ? seed.Put(Step::kFailover).Put(Step::kCheckpoint) : seed;
}

std::vector<Seed> Seeds() {
  std::vector<Seed> seeds;
  for (const bool compared : {false, true}) {
    for (const bool v6 : {false, true}) seeds.push_back(Connection(compared, v6));
  }
  for (uint64_t number = 1; number <= 24; ++number) seeds.push_back(Traffic(number));
  return seeds;
}

}  // namespace

const Target kFrames{"frames", Run, Seeds};

}  // namespace falcon::fuzz
