// The entries that a scan keeps, because they tell whose disks may boot.
#include "check.h"
#include "wal_fixture.h"

namespace falcon::test {
namespace {

void Put(Harness* h, Op op, View view, EntryKind kind) {
  const Bytes payload(8, static_cast<std::byte>(op));
  Bytes& entry = h->history.emplace_back(EntryBytes(payload.size()));
  WriteEntry(entry, view, op, 0, kind, h->log.checksum_at(op - 1), payload);
  h->log.Put(entry);
  CHECK(h->wal->Append(entry) != 0);
  CHECK(h->Drain());
}

std::vector<Op> Reopen(Harness* h) {
  CHECK(h->Open().ok());
  std::vector<Op> ops;
  for (const RecoveredEntry& entry : h->recovered.set_entries) {
    CHECK(entry.payload == Bytes(8, static_cast<std::byte>(entry.op)));
    ops.push_back(entry.op);
  }
  return ops;
}

TEST(entries_that_were_cut_are_forgotten) {
  Harness h;
  CHECK(Reopen(&h).empty());
  Put(&h, 1, 1, EntryKind::kVmBoot);
  Put(&h, 2, 1, EntryKind::kInSync);
  Put(&h, 3, 1, EntryKind::kFrame);
  Put(&h, 4, 1, EntryKind::kInSync);
  CHECK(Reopen(&h) == std::vector<Op>({1, 2, 4}));
  Put(&h, 3, 2, EntryKind::kFrame);
  CHECK(Reopen(&h) == std::vector<Op>({1, 2}));
}

TEST(the_newest_are_kept) {
  Harness h;
  CHECK(Reopen(&h).empty());
  for (Op op = 1; op <= 100; ++op) Put(&h, op, 1, EntryKind::kInSync);
  const std::vector<Op> ops = Reopen(&h);
  CHECK(ops.size() == 64);
  CHECK(ops.back() == 100);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
