// What a backup receives of a guest: epochs, packed pages, and the state of its connections. Also
// the report with which it begins a repair.
#include "append_pages.h"
#include "fuzz/table.h"
#include "pages/device_state.h"
#include "pages/packed_pages.h"
#include "plane/port/port_state.h"
#include "plane/repair/repair_messages.h"
#include "plane/stream/epoch.h"
#include "vm/flows/state/flow_format.h"
#include "vm/flows/state/flow_mirror.h"

namespace falcon::fuzz {
namespace {

constexpr GuestShape kShape{.ram_pages = 4, .pages = 6};
// A delta states the bounds of its sender's table, and the mirror may use that much memory.
constexpr uint64_t kMirrorBytesMax = 4 << 20;
constexpr uint32_t kMirrorSlotsMax = 1024;

enum class Step : uint8_t {
  kEpoch,
  kEncode,
  kPacked,
  kFlowState,
  kFlowDelta,
  kReport,
  kDevices,
  kCount
};

void ReceiveEpoch(Input& input) {
  const Bytes bytes = input.Chunk();
  ParsedEpoch epoch;
  if (!ParseEpoch(bytes, kShape, &epoch).ok()) return;
  Bytes page(kPageBytes);
  for (const PageChange& change : epoch.changes) {
    const bool device = GuestShape::IsDevice(change.page);
    const uint64_t bytes_of_kind = device ? epoch.header.device_bytes : kShape.pages * kPageBytes;
    const uint64_t index = GuestShape::DeviceIndex(change.page);
    FALCON_CHECK(index < bytes_of_kind && index * kPageBytes < bytes_of_kind);
    change.ApplyTo(page.data());
  }
  PortState state;
  if (!state.Parse(epoch.port_state).ok()) return;
  Bytes again;
  state.AppendTo(&again);
  FALCON_CHECK(std::ranges::equal(again, epoch.port_state));
}

void ReceiveReport(Input& input) {
  std::optional<RepairReport> report;
  if (!ParseRepairReport(input.Chunk(), kShape.pages, kShape.pages, &report).ok() || !report)
    return;
  for (const ReportedPage& reported : report->pages) FALCON_CHECK(reported.page < kShape.pages);
}

void ShortenDevices(Input& input) {
  const Bytes state = input.Chunk();
  const Bytes shorter = WithoutZeroPages(state);
  FALCON_CHECK(shorter.size() <= state.size());
  FALCON_CHECK(std::ranges::equal(DeviceListOf(shorter), DeviceListOf(state)));
}

Bytes EpochOf(const Bytes& port_state, const Bytes& pages) {
  EpochHeader header{};
  header.bytes = sizeof header + port_state.size() + pages.size();
  header.number = 1;
  header.port_bytes = port_state.size();
  header.device_bytes = 5000;
  Bytes epoch = Seed().Put(header).bytes();
  for (const Bytes* part : {&port_state, &pages})
    epoch.insert(epoch.end(), part->begin(), part->end());
  return epoch;
}

void Unpack(Input& input) {
  PageSet expected(kShape.pages);
  expected.SetRun({1, 4});
  PageUnpacker unpacker;
  if (!unpacker.Take(input.Chunk(), expected).ok()) return;
  Bytes ram(kShape.pages * kPageBytes);
  PageStage stage(ram);
  bool done = false;
  const bool ok = unpacker.Step(&stage, kShape.pages, &done).ok();
  static const Bytes zeros(kPageBytes);
  FALCON_CHECK(ok == done);
  for (const size_t page : {size_t{0}, kShape.pages - 1})
    FALCON_CHECK(std::memcmp(stage.Read(page), zeros.data(), kPageBytes) == 0);
}

Bytes TakeRecord(Input& input, const FlowEnvelope& envelope) {
  const bool seal = input.Usually();
  Bytes record = input.Chunk();
  if (seal && record.size() >= FlowEnvelope::kBytes) static_cast<void>(envelope.Seal(record));
  return record;
}

class Backup {
 public:
  explicit Backup(bool compared) : compared_(compared) {}

  void Run(Input& input) {
    switch (input.Choose<Step>()) {
      case Step::kEpoch:
        return ReceiveEpoch(input);
      case Step::kEncode:
        return Encode(input);
      case Step::kPacked:
        return Unpack(input);
      case Step::kReport:
        return ReceiveReport(input);
      case Step::kDevices:
        return ShortenDevices(input);
      case Step::kFlowState:
        return Load(TakeRecord(input, kFlowStateEnvelope));
      default:
        return Follow(TakeRecord(input, kFlowDeltaEnvelope));
    }
  }

 private:
  // The guest writes, and the backup's memory follows by the changed blocks alone.
  void Encode(Input& input) {
    const size_t at = input.Take<uint16_t>() % guest_.size();
    const Bytes written = input.Chunk();
    std::ranges::copy(Frame(written).first(std::min(written.size(), guest_.size() - at)),
                      guest_.data() + at);
    Bytes pages;
    for (size_t page = 0; page < kShape.ram_pages; ++page)
      test::AppendPages(encoder_, {&page, 1}, guest_.data() + page * kPageBytes, kShape, &pages);
    const Bytes bytes = EpochOf({}, pages);
    ParsedEpoch epoch;
    FALCON_CHECK(ParseEpoch(bytes, kShape, &epoch).ok());
    for (const PageChange& change : epoch.changes)
      change.ApplyTo(copy_.data() + change.page * kPageBytes);
    FALCON_CHECK(std::memcmp(copy_.data(), guest_.data(), guest_.size()) == 0);
  }

  void Follow(const Bytes& delta) {
    if (delta.size() < FlowEnvelope::kBytes) return;
    StateReader in(Frame(delta).subspan(FlowEnvelope::kBytes), 0);
    FlowDeltaHeader header;
    header.VisitState(in);
    if (header.max_bytes > kMirrorBytesMax || header.slots > kMirrorSlotsMax) return;
    if (!mirror_.Apply(delta).ok()) return;
    Bytes state;
    mirror_.Assemble(&state);
    Load(state);
  }

  // A state that is refused changes nothing. One that is taken lasts through a failover.
  void Load(const Bytes& state) const {
    Table table(FlowRole::kBackup, compared_);
    Nanoseconds now = kStart;
    const Bytes before = table.Save(now);
    if (!table->Load(state, now).ok()) {
      FALCON_CHECK(table.Save(now) == before);
      return;
    }
    table.SetRole(FlowRole::kPrimary, now);
    table.Deliver(sim::Make({.seq = 1010, .ack = 5010, .flags = kTcpAck, .payload = Bytes(9)}),
                  &now);
    table->FromGuest(
        sim::Make(
            {.from_guest = true, .seq = 5020, .ack = 1010, .flags = kTcpAck, .payload = Bytes(9)}),
        now);
    for (const Nanoseconds wait : {30 * kMillisecond, 3 * kSecond, 70 * kSecond}) {
      now += wait;
      table->Tick(now);
      Bytes check, tails;
      table->CollectChecks(0, now, &check, &tails);
    }
    FALCON_CHECK(!table.Save(now).empty());
  }

  bool compared_;
  Bytes guest_ = Bytes(kShape.ram_pages * kPageBytes), copy_ = guest_;
  PageEncoder encoder_{3};
  FlowMirror mirror_;
};

void Run(Input input) {
  Backup backup(input.Usually());
  for (int steps = 0; steps < 8 && !input.empty(); ++steps) backup.Run(input);
}

Seed Pages() {
  Bytes ram(kShape.pages * kPageBytes), pages, port_state;
  PageEncoder encoder(2);
  for (const uint64_t page : {uint64_t{0}, uint64_t{FALCON_CHECKPOINT_DEVICE_PAGE | 1}}) {
    Bytes whole;
    test::AppendPages(encoder, {&page, 1}, ram.data(), kShape, &whole);
    ram[page % 2 * 700] = std::byte{1};
    test::AppendPages(encoder, {&page, 1}, ram.data(), kShape, &pages);
  }
  const Bytes frames = Seed().Put(uint32_t{2}).Put(uint16_t{7}).bytes();
  PortState{3, Bytes(5), frames, Bytes(2)}.AppendTo(&port_state);

  PageSet set(kShape.pages);
  set.SetRun({2, 2});
  PagePacker packer(set);
  FALCON_CHECK(packer.Step(ram, kShape.pages));

  Seed seed;
  seed.Put(true).Put(Step::kEpoch).Chunk(EpochOf(port_state, pages));
  seed.Put(Step::kPacked).Chunk(packer.packed());
  const RepairReportHeader report{.pages = 1, .op = 0, .devices_epoch = 0, .key = {}};
  seed.Put(Step::kReport).Chunk(Seed().Put(report).Put(ReportedPage{2, {}}).bytes());
  for (const uint16_t at : {uint16_t{4090}, uint16_t{100}})
    seed.Put(Step::kEncode).Put(at).Chunk(sim::Text("across two pages"));
  return seed;
}

std::vector<Seed> Seeds() {
  std::vector<Seed> seeds = {Pages()};
  for (const bool compared : {false, true}) {
    Table table(FlowRole::kPrimary, compared);
    Seed deltas;
    deltas.Put(compared);
    for (const uint16_t port : {uint16_t{40000}, uint16_t{40001}}) {
      table.Converse(port, kStart);
      Bytes delta;
      table->SaveChanges(&delta, false, kStart);
      deltas.Put(Step::kFlowDelta).Put(true).Chunk(delta);
      seeds.push_back(
          Seed().Put(compared).Put(Step::kFlowState).Put(true).Chunk(table.Save(kStart)));
    }
    seeds.push_back(deltas);
  }
  return seeds;
}

}  // namespace

const Target kCheckpoints{"checkpoints", Run, Seeds};

}  // namespace falcon::fuzz
