// What a peer sends over a fabric: records of the tcp stream, records and marks that it writes into
// rings, and its descriptors and grants.
#include <sys/socket.h>

#include "fabric/grant.h"
#include "fabric/tcp_receiver.h"
#include "fuzz/target.h"
#include "log/record_ring.h"
#include "os/crc32c.h"
#include "plane/replication/mark_ring.h"
#if __has_include(<infiniband/verbs.h>)
#include "fabric/verbs_descriptor.h"
#endif

namespace falcon::fuzz {
namespace {

constexpr size_t kRingBytes = 256;
constexpr uint64_t kConnection = 7;
constexpr uint64_t kStream = 2;
constexpr uint16_t kExposure = 5;

enum class Step : uint8_t { kTcpRecord, kRingRecord, kMark, kText, kCount };

// A peer that knows the keys, on a socket pair.
class TcpPeer {
 public:
  explicit TcpPeer(bool encrypts) {
    int fds[2];
    FALCON_CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, fds) == 0);
    const TcpKeys keys{{1}, {2}, FastestTcpSuite()};
    TcpStream theirs;
    stream_.Start(UniqueFd(fds[0]));
    stream_.Agree(keys, encrypts);
    theirs.Start(UniqueFd(fds[1]));
    theirs.Agree(Reversed(keys), encrypts);
    receiver_.Start(std::move(theirs));
    reach_.regions = {own_, exposed_};
    reach_.exposures[1] = kExposure;
  }

  // Bytes that are not sealed must change no memory.
  void Send(bool seal, const Bytes& bytes) {
    if (!receiver_.open() || !stream_.flushed() || bytes.empty()) return;
    const Bytes own = own_, exposed = exposed_;
    if (seal) {
      std::ranges::copy(bytes, stream_.Room().begin());
      stream_.Seal(bytes.size());
      static_cast<void>(stream_.Flush());
    } else {
      size_t sent = 0;
      static_cast<void>(SendTcp(stream_.fd(), bytes, &sent));
    }
    int done = 0;
    if (!receiver_.Serve(reach_, &done)) receiver_.Close();
    FALCON_CHECK(seal || (own == own_ && exposed == exposed_));
    static_cast<void>(stream_.Receive());
    for (auto next = stream_.Open(); next != TcpStream::Next::kNone; next = stream_.Open())
      FALCON_CHECK(next == TcpStream::Next::kRecord);
  }

 private:
  Bytes own_ = Bytes(256), exposed_ = Bytes(100);
  TcpReach reach_;
  TcpStream stream_;
  TcpReceiver receiver_;
};

class RecordRing {
 public:
  RecordRing() { reader_.Reset(kConnection, kStream, ring_); }

  void Write(Input& input) {
    const bool seal = input.Usually();
    auto header = input.Take<RecordHeader>();
    const Bytes payload = input.Chunk();
    const uint64_t start = RecordStart(reader_.consumed(), kRingBytes);
    if (seal) {
      header.position = start;
      header.payload_tag = Crc32c(payload);
      header.mark = RecordMark(kConnection, kStream, header);
    }
    for (size_t i = 0; i < payload.size(); ++i)
      ring_[(start + sizeof header + i) % kRingBytes] = payload[i];
    std::memcpy(ring_.data() + start % kRingBytes, &header, sizeof header);

    Bytes copy(kRingBytes), read;
    uint32_t tag = 0;
    const size_t copied = reader_.CopyNext(copy, &tag).size();
    const bool taken = reader_.NextInto(&read);
    FALCON_CHECK(!taken || (copied == read.size() && Crc32c(read) == tag));
    const bool fits = !payload.empty() && payload.size() <= kRingBytes - sizeof header;
    if (seal && fits && header.length == payload.size()) FALCON_CHECK(taken && read == payload);
  }

 private:
  Bytes ring_ = Bytes(kRingBytes);
  RecordRingReader reader_;
};

class MarkRing {
 public:
  MarkRing() { reader_.Reset(kConnection, ring_); }

  void Write(Input& input) {
    const bool seal = input.Usually();
    auto record = input.Take<MarkRecord>();
    if (seal) record.check = MarkCheck(kConnection, record);
    std::memcpy(&ring_[record.number % kMarkRecords * sizeof record], &record, sizeof record);
    for (int i = 0; i < 4 && reader_.Next(&record); ++i)
      FALCON_CHECK(record.check == MarkCheck(kConnection, record));
  }

 private:
  Bytes ring_ = Bytes(kMarkRingBytes);
  MarkReader reader_;
};

Grant SomeGrant() {
  return {.fabric = "shm",
          .owner = 1,
          .writer = 2,
          .region = 1,
          .connection = kConnection,
          .exposure = kExposure,
          .bytes = 4096,
          .file = "ram.1"};
}

// A text is accepted only as its owner would write it.
void ParseText(Input& input) {
  const bool seal = input.Usually();
  const Bytes bytes = input.Chunk();
  std::string text(reinterpret_cast<const char*>(bytes.data()), bytes.size());
  if (const size_t sum_at = text.rfind(" sum "); seal && sum_at != std::string::npos) {
    char sum[16];
    std::snprintf(sum, sizeof sum, " sum %08x\n", Crc32c(std::span(bytes).first(sum_at)));
    text.replace(sum_at, std::string::npos, sum);
  }
  if (TcpMember member; TcpMember::Parse(text, &member).ok())
    FALCON_CHECK(member.self < kMaxMembers && member.Descriptor() == text);
  FALCON_CHECK(GrantedRegion(text) < kMaxRegions);
  if (Grant grant; ParseGrant(text, SomeGrant(), &grant).ok())
    FALCON_CHECK(FormatGrant(grant) == text && grant.file.find('/') == std::string::npos);
#if __has_include(<infiniband/verbs.h>)
  if (VerbsMember member{}; ParseVerbsMember(text, &member).ok())
    FALCON_CHECK(member.self < kMaxMembers && FormatVerbsMember(member) == text);
#endif
}

void Run(Input input) {
  TcpPeer tcp(input.Usually());
  RecordRing records;
  MarkRing marks;
  while (!input.empty()) {
    const auto step = input.Choose<Step>();
    if (step == Step::kRingRecord) records.Write(input);
    if (step == Step::kMark) marks.Write(input);
    if (step == Step::kText) ParseText(input);
    if (step != Step::kTcpRecord) continue;
    const bool seal = input.Usually();
    tcp.Send(seal, input.Chunk());
  }
}

Seed Stream(bool encrypts) {
  Seed first, second, seed;
  first.Put(MakeTcpFrame(TcpKind::kWrite, {0, 8}, 16, 1)).Put(uint64_t{1}).Put(uint64_t{2});
  first.Put(MakeTcpFrame(TcpKind::kRead, {1, 4}, 90, 2, kExposure));
  first.Put(MakeTcpFrame(TcpKind::kWrite, {1, 88}, 12, 3, kExposure)).Put(uint64_t{3});
  second.Put(uint32_t{4}).Put(MakeTcpFrame(TcpKind::kRead, {0, 0}, 256, 4));
  seed.Put(encrypts);
  for (const Seed* record : {&first, &second})
    seed.Put(Step::kTcpRecord).Put(true).Chunk(record->bytes());
  return seed.Put(Step::kTcpRecord).Put(false).Chunk(Bytes(24));
}

std::vector<Seed> Seeds() {
  std::vector<Seed> seeds = {Stream(false), Stream(true), Seed().Put(false)};
  for (const uint32_t length : {100U, 90U, 61U}) {
    seeds.back().Put(Step::kRingRecord).Put(true).Put(RecordHeader{0, length, 0, 0});
    seeds.back().Chunk(Bytes(length, std::byte{3}));
  }
  for (const uint64_t number : {1U, 2U})
    seeds.back().Put(Step::kMark).Put(true).Put(MarkRecord{number, 1, {1, 2, 3}, 0});

  const TcpMember member{.self = 1, .address = "192.0.2.1", .port = 7400, .region_bytes = {4096}};
  std::vector<std::string> texts = {member.Descriptor(), FormatGrant(SomeGrant())};
#if __has_include(<infiniband/verbs.h>)
  VerbsMember verbs{};
  verbs.mtu = 3;
  verbs.control.bytes = 64;
  texts.push_back(FormatVerbsMember(verbs));
#endif
  for (const std::string& text : texts)
    seeds.push_back(
        Seed().Put(false).Put(Step::kText).Put(true).Chunk(std::as_bytes(std::span(text))));
  return seeds;
}

}  // namespace

const Target kFabric{"fabric", Run, Seeds};

}  // namespace falcon::fuzz
