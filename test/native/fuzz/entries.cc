// Log entries from a primary: through a backup's data plane into its log, and their payloads into a
// flow table.
#include "fuzz/sealed_entries.h"
#include "fuzz/table.h"
#include "plane_pair.h"

namespace falcon::fuzz {
namespace {

constexpr size_t kRingBytes = 256 << 10;
constexpr uint64_t kConnection = 77;  // of test::Pair
constexpr View kView = 3;

// An entry is what its fields say, and no bit of it can change unseen.
void CheckCodec(Bytes entry, size_t bit) {
  const EntryHeader header = ReadEntryHeader(entry);
  const auto payload = Frame(entry).subspan(kEntryHeaderBytes, header.payload_length);
  Bytes again(entry.size());
  WriteEntry(again, header.view, header.op, header.commit_op, header.kind, header.previous,
             payload);
  FALCON_CHECK(EntriesAreWhole(again, ReadEntryHeader(again).checksum));
  FALCON_CHECK(
      std::ranges::equal(payload, Frame(again).subspan(kEntryHeaderBytes, payload.size())));
  entry[bit / 8 % entry.size()] ^= std::byte{1} << bit % 8;
  FALCON_CHECK(!EntriesAreWhole(entry, header.checksum));
}

class Backup {
 public:
  Backup() {
    plane().Promise(kView);
    Settle();
    plane().Follow(kView, 0, 0);
    Settle();
    ring_.Reset(kConnection, kView, kRingBytes, {0, RegionLayout{kRingBytes}.RingAt(0)});
    table_.Converse(sim::Say().client_port, now_);
  }

  void Receive(Input& input) {
    const bool seal = input.Usually();
    const auto bit = input.Take<uint16_t>();
    Bytes& record = records_.emplace_back(input.Chunk());
    const uint32_t last = seal ? sealer_.Seal(record) : 0;
    if (record.empty() || !ring_.PostTagged(*pair_.member[0].fabric, 1, record, last).ok()) return;
    Settle();
    FALCON_CHECK(plane().commit_op() <= plane().last_op());
    while (seen_.op < plane().last_op()) {
      const Frame entry = plane().EntryInMemory(seen_.op + 1);
      FALCON_CHECK(EntryIsWhole(entry));
      const EntryHeader header = ReadEntryHeader(entry);
      FALCON_CHECK(header.op == seen_.op + 1 && header.previous == seen_.checksum);
      FALCON_CHECK(header.view >= seen_.view && header.view <= kView);
      seen_ = {header.op, header.view, header.checksum};
      CheckCodec({entry.begin(), entry.end()}, bit);
      const Frame payload = entry.subspan(kEntryHeaderBytes, header.payload_length);
      Deliver(header, {payload.begin(), payload.end()});
    }
  }

 private:
  DataPlane& plane() { return *pair_.member[1].plane; }

  void Settle() {
    pair_.network.DeliverEverything();
    for (int round = 0; round < 3; ++round) pair_.Poll(1);
  }

  void Deliver(const EntryHeader& header, const Bytes& payload) {
    if (header.kind == EntryKind::kFrame) table_.Deliver(payload, &now_);
    if (header.kind == EntryKind::kReleased) static_cast<void>(table_->HasSaid(payload, now_));
    if (header.kind == EntryKind::kOutputCheck) table_->TakeCheck(header.op, payload, now_);
    now_ += kSecond;
    table_->Tick(now_);
    if (Bytes verdicts; table_->HasVerdicts()) table_->TakeVerdicts(&verdicts);
  }

  std::deque<Bytes> records_;  // the fabric sends from them
  test::Pair pair_{kRingBytes, 3, false, true, {}, {.segment = 140 << 10, .batch = 132 << 10}};
  RecordRingWriter ring_;
  EntrySealer sealer_;
  LogPosition seen_;
  Nanoseconds now_ = kStart;
  Table table_{FlowRole::kBackup, false};
};

void Run(Input input) {
  Backup backup;
  while (!input.empty()) backup.Receive(input);
}

std::vector<Seed> Seeds() {
  Table primary(FlowRole::kPrimary, false);
  primary.Converse(sim::Say().client_port, kStart);
  Bytes check, tails;
  FALCON_CHECK(primary->CollectChecks(0, kStart + 2 * kSecond, &check, &tails));
  const ReleasedItem released{sim::HostAddress(false, 2), sim::HostAddress(false, 1),
                              sim::Say().client_port, sim::Say().vm_port, 5020};
  const Bytes ack = sim::Make({.seq = 1010, .ack = 5020, .flags = kTcpAck});

  Bytes first, second;
  AppendEntry(&first, kView - 1, 1, EntryKind::kViewStart, {});
  AppendEntry(&first, kView, 2, EntryKind::kVmBoot, sim::Text("\1"));
  AppendEntry(&first, kView, 3, EntryKind::kReleased, std::as_bytes(std::span(&released, 1)));
  AppendEntry(&second, kView, 4, EntryKind::kOutputCheck, check);
  AppendEntry(&second, kView, 5, EntryKind::kFrame, ack);
  AppendEntry(&second, kView, 6, EntryKind::kVmSync, Bytes(24));
  std::vector<Seed> seeds(2);
  for (const Bytes* record : {&first, &second}) seeds[0].Put(true).Put(uint16_t{9}).Chunk(*record);
  // Entries may come twice.
  for (const Bytes* record : {&first, &second, &second})
    seeds[1].Put(true).Put(uint16_t{400}).Chunk(*record);
  return seeds;
}

}  // namespace

const Target kEntries{"entries", Run, Seeds};

}  // namespace falcon::fuzz
