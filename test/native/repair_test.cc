// The parts of a repair that need no cluster: the backup's report, and the first epoch.
#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "check.h"
#include "os/bytes.h"
#include "plane/repair/repair_encoder.h"
#include "plane/stream/epoch.h"

namespace {

using namespace falcon;
using Bytes = std::vector<std::byte>;

constexpr size_t kPages = 8;
constexpr size_t kMost = 4;

Bytes ReportOf(const std::vector<uint64_t>& pages) {
  RepairReportHeader header{};
  header.pages = pages.size();
  Bytes bytes;
  Append(&bytes, std::as_bytes(std::span(&header, 1)));
  for (const uint64_t page : pages) {
    const ReportedPage reported{page, {}};
    Append(&bytes, std::as_bytes(std::span(&reported, 1)));
  }
  return bytes;
}

bool IsRefused(const Bytes& bytes) {
  std::optional<RepairReport> report;
  return !ParseRepairReport(bytes, kPages, kMost, &report).ok() && !report.has_value();
}

TEST(a_report_counts_only_when_it_is_complete) {
  const Bytes whole = ReportOf({1, 7});
  std::optional<RepairReport> report;
  for (size_t bytes = 0; bytes < whole.size(); ++bytes) {
    CHECK(ParseRepairReport(std::span(whole).first(bytes), kPages, kMost, &report).ok());
    CHECK(!report.has_value());
  }
  CHECK(ParseRepairReport(whole, kPages, kMost, &report).ok());
  CHECK((report.has_value() && report->pages.size() == 2 && report->pages[1].page == 7));
}

TEST(a_malformed_report_is_refused) {
  CHECK(IsRefused(ReportOf({1, kPages})));
  CHECK(IsRefused(ReportOf({2, 1})));
  CHECK(IsRefused(ReportOf({2, 2})));
  CHECK(IsRefused(ReportOf({0, 1, 2, 3, 4})));
  Bytes longer = ReportOf({1});
  longer.emplace_back();
  CHECK(IsRefused(longer));
}

TEST(the_first_epoch_has_only_what_differs_and_makes_the_guests_equal) {
  std::string directory = "/dev/shm/falcon-ram-XXXXXX";
  REQUIRE(mkdtemp(directory.data()) != nullptr);
  auto memory = std::make_shared<GuestMemory>();
  CHECK(GuestMemory::Create(directory + "/ram", kPages * kPageBytes, memory.get()).ok());
  std::filesystem::remove_all(directory);
  REQUIRE(memory->ok());
  const std::span<std::byte> primary = memory->ram();
  Bytes backup(kPages * kPageBytes);
  const auto write = [](std::span<std::byte> ram, size_t page, size_t at, int value) {
    ram[page * kPageBytes + at] = static_cast<std::byte>(value);
  };
  write(primary, 1, 0, 1);  // both, alike
  write(backup, 1, 0, 1);
  write(primary, 2, 4000, 2);  // both, differently
  write(backup, 2, 4000, 3);
  write(backup, 3, 0, 4);   // only the backup
  write(primary, 4, 0, 5);  // only the primary

  RepairReport report;
  report.header.key = MakeDigestKey();
  const PartHasher hasher(report.header.key);
  PageSet copied(kPages);
  for (const uint64_t page : {1U, 2U, 3U}) {
    report.pages.push_back({page, {}});
    hasher.Update(&backup[page * kPageBytes], report.pages.back().digests);
    copied.Set(page);
  }
  const GuestShape shape{.ram_pages = kPages, .pages = kPages};
  RepairEncoder encoder(
      report, std::make_unique<GuestPages>(TransferOptions{}, memory, copied, true, nullptr),
      shape);
  int done = 0;
  CHECK((encoder.copy().Step(&done).ok() && encoder.copy().ready()));

  // The guest writes on until the checkpoint, and after it.
  write(primary, 2, 4000, 6);
  const Bytes checkpoint(primary.begin(), primary.end());
  write(primary, 3, 0, 7);

  EpochMemory epoch_memory(4 * kPages * kPageBytes);
  EpochRecords records(&epoch_memory, 1 << 20, Bytes(sizeof(EpochHeader)), kPages);
  for (const uint64_t page : {2U, 4U})
    encoder.Read({&page, 1}, &checkpoint[page * kPageBytes], &records);
  CHECK(encoder.Step(DeviceImage(), &records));
  EpochHeader header{};
  header.number = 1;
  records.Finish(header);
  CHECK((encoder.pages() == 4 && encoder.equal() == 1));
  CHECK(records.bytes() < 2 * kPageBytes);

  ParsedEpoch epoch;
  REQUIRE((records.count() == 1 && ParseEpoch(records.record(0), shape, &epoch).ok()));
  for (const PageChange& change : epoch.changes) change.ApplyTo(&backup[change.page * kPageBytes]);
  CHECK(backup == checkpoint);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
