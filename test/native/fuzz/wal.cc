// The files of a log, as a replica finds them when it starts. Whatever they hold, the log is
// refused with a code, or what it recovers can be read and continued.
#include "log/wal.h"

#include "fuzz/sealed_entries.h"
#include "log/segment.h"
#include "os/crc32c.h"
#include "sim/native/sim_storage.h"

namespace falcon::fuzz {
namespace {

constexpr size_t kFileBytes = 16 << 10;
constexpr size_t kFilesMax = 6;

enum class Step : uint8_t { kSegment, kBatch, kMark, kDamage, kTruncate, kCount };

WalOptions Options() {
  WalOptions options;
  options.directory = "wal";
  options.segment_bytes = 140 << 10;
  options.batch_bytes = 132 << 10;
  options.queue_entries = 16;
  options.cluster = "fuzz";
  return options;
}

// Steps other than kSegment change the newest file.
class Files {
 public:
  void Run(Input& input) {
    const auto step = input.Choose<Step>();
    if (step == Step::kSegment) return AddSegment(input);
    if (file_ == nullptr) return;
    if (step == Step::kBatch) return AddBatch(input);
    if (step == Step::kMark) {
      const DurableMark mark = MakeMark(input.Take<uint64_t>());
      return Write(MarkOffset(mark.batch % kMarkSlots), std::as_bytes(std::span(&mark, 1)));
    }
    const size_t at = input.Take<uint16_t>() % kFileBytes;
    if (step == Step::kDamage) return Write(at, input.Chunk());
    file_->resize(at);
  }

  void Store(SimStorage* storage) const {
    FALCON_CHECK(storage->MakeDirectory("wal") == 0);
    for (const auto& [number, bytes] : files_) {
      const std::string path = "wal/" + SegmentName(number);
      FALCON_CHECK(storage->Close(storage->Open(path, true)) == 0);
      storage->SetContents(path, bytes);
    }
  }

 private:
  void AddSegment(Input& input) {
    const bool seal = input.Usually();
    auto header = input.Take<SegmentHeader>();
    if (files_.size() == kFilesMax) return;
    if (seal) {
      header.base_checksum = last_checksum_;
      Seal(&header);
      sealer_.Follow(header.base_op, header.base_checksum);
    }
    file_ = &(files_[header.first_batch] = Bytes(kFileBytes));
    Write(0, std::as_bytes(std::span(&header, 1)));
    salt_ = header.salt;
    end_ = kSegmentHeaderBytes;
  }

  void AddBatch(Input& input) {
    const bool seal = input.Usually();
    auto header = input.Take<BatchHeader>();
    Bytes entries = input.Chunk();
    if (seal) {
      last_checksum_ = sealer_.Seal(entries);
      header.payload_checksum = Crc32c(entries);
      Seal(&header, salt_);
    }
    Write(end_, std::as_bytes(std::span(&header, 1)));
    Write(end_ + sizeof header, entries);
    end_ += BatchBytes(entries.size());
  }

  void Write(size_t at, std::span<const std::byte> bytes) {
    if (at >= file_->size()) return;
    std::ranges::copy(bytes.first(std::min(bytes.size(), file_->size() - at)), file_->data() + at);
  }

  std::map<uint64_t, Bytes> files_;
  Bytes* file_ = nullptr;
  size_t end_ = 0;
  uint32_t salt_ = 0;
  uint32_t last_checksum_ = 0;
  EntrySealer sealer_;
};

void CheckReadable(Wal& wal, const RecoveredLog& log) {
  FALCON_CHECK(log.first_op <= log.last_op + 1);
  if (log.first_op > log.last_op) return;
  Bytes entries;
  FALCON_CHECK(wal.Read(log.first_op, log.last_op + 1, 1 << 20, &entries).ok());
  Op next = log.first_op;
  uint32_t last = 0;
  for (std::span<const std::byte> rest(entries); !rest.empty(); ++next) {
    FALCON_CHECK(EntryIsWhole(rest));
    const EntryHeader header = ReadEntryHeader(rest);
    FALCON_CHECK(header.op == next && (next == log.first_op || header.previous == last));
    last = header.checksum;
    rest = rest.subspan(EntryBytes(header.payload_length));
  }
  FALCON_CHECK(next == log.last_op + 1 && last == log.last_checksum);
}

void Run(Input input) {
  Files files;
  while (!input.empty()) files.Run(input);
  SimStorage storage(1);
  files.Store(&storage);

  RecoveredLog found;
  std::unique_ptr<Wal> wal;
  if (const Status status = OpenWal(storage, Options(), &found, &wal); !status.ok()) {
    FALCON_CHECK(std::string_view(status.code()).starts_with("WAL_"));
    return;
  }
  CheckReadable(*wal, found);

  Bytes entry(EntryBytes(0));
  const uint32_t checksum = WriteEntry(entry, std::max<View>(found.last_view, 1), found.last_op + 1,
                                       0, EntryKind::kNoop, found.last_checksum, {});
  FALCON_CHECK(wal->Append(entry) == 1);
  wal->Flush();
  FALCON_CHECK(wal->Step() == 1 && wal->durable() == 1);
  wal.reset();

  RecoveredLog again;
  // The append may have taken the log past the highest number that is accepted.
  if (const Status status = OpenWal(storage, Options(), &again, &wal); !status.ok()) {
    FALCON_CHECK(status.detail().ends_with("an impossible number"));
    return;
  }
  FALCON_CHECK(again.last_op == found.last_op + 1 && again.last_checksum == checksum);
  CheckReadable(*wal, again);
}

SegmentHeader HeaderOf(uint64_t first_batch, uint64_t after_batch, Op base, View view) {
  SegmentHeader header{};
  header.version = kSegmentVersion;
  header.salt = 7;
  header.segment_bytes = kFileBytes;
  header.first_batch = first_batch;
  header.after_batch = after_batch;
  header.base_op = base;
  header.base_view = view;
  header.cluster_hash = ClusterHash(Options().cluster);
  return header;
}

// Of two entries.
void PutBatch(Seed* seed, uint64_t number, Op first_op, View view) {
  Bytes entries;
  AppendEntry(&entries, view, first_op, EntryKind::kFrame, Bytes(13));
  AppendEntry(&entries, view, first_op + 1, EntryKind::kNoop, {});
  BatchHeader header{};
  header.payload_bytes = static_cast<uint32_t>(entries.size());
  header.entries = 2;
  header.number = number;
  header.first_op = first_op;
  header.durable_batch = number - 1;
  seed->Put(Step::kBatch).Put(true).Put(header).Chunk(entries);
}

std::vector<Seed> Seeds() {
  Seed cut;  // two segments, and a cut into the first
  cut.Put(Step::kSegment).Put(true).Put(HeaderOf(1, 0, 0, 0));
  PutBatch(&cut, 1, 1, 1);
  PutBatch(&cut, 2, 3, 1);
  cut.Put(Step::kSegment).Put(true).Put(HeaderOf(3, 2, 4, 1));
  PutBatch(&cut, 3, 4, 2);
  cut.Put(Step::kMark).Put(uint64_t{3});

  Seed released;  // its first segments are gone
  released.Put(Step::kSegment).Put(true).Put(HeaderOf(9, 8, 100, 4));
  PutBatch(&released, 9, 101, 4);
  PutBatch(&released, 10, 103, 5);

  Seed damaged = cut;
  damaged.Put(Step::kDamage).Put(uint16_t{kSegmentHeaderBytes + 60}).Chunk(Bytes(2, std::byte{9}));
  Seed truncated = released;
  truncated.Put(Step::kTruncate).Put(uint16_t{kSegmentHeaderBytes + kWalAlignment + 70});

  Seed overstated;  // a batch of gigabytes in a small file
  SegmentHeader huge = HeaderOf(1, 0, 0, 0);
  huge.segment_bytes = uint64_t{1} << 40;
  BatchHeader batch{};
  batch.payload_bytes = UINT32_MAX;
  overstated.Put(Step::kSegment).Put(true).Put(huge).Put(Step::kBatch).Put(true).Put(batch);
  return {cut, released, damaged, truncated, overstated};
}

}  // namespace

const Target kWal{"wal", Run, Seeds};

}  // namespace falcon::fuzz
