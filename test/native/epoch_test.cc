// The encoding of epochs against plain copies, and the history of what they wrote.
#include "plane/stream/epoch.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <numeric>
#include <vector>

#include "append_pages.h"
#include "check.h"
#include "os/random.h"
#include "os/worker_pool.h"
#include "plane/stream/epoch_history.h"
#include "plane/stream/epoch_memory.h"

namespace {

using falcon::EpochHeader;
using falcon::EpochHistory;
using falcon::kPageBytes;
using falcon::PageEncoder;
using falcon::PageSet;
using falcon::ParsedEpoch;
using falcon::test::AppendPages;
using Bytes = std::vector<std::byte>;

constexpr falcon::GuestShape kShape{64, 64 + 1024};

EpochHeader HeaderOf(uint64_t branch, uint64_t number) {
  EpochHeader header{};
  header.branch = branch;
  header.number = number;
  return header;
}

bool Parses(Bytes* bytes, ParsedEpoch* parsed) {
  EpochHeader header = HeaderOf(1, 1);
  header.bytes = bytes->size();
  header.device_bytes = 100;
  std::memcpy(bytes->data(), &header, sizeof header);
  return ParseEpoch(*bytes, kShape, parsed).ok();
}

TEST(a_backup_that_applies_every_epoch_equals_the_source) {
  falcon::Random random(1);
  PageEncoder encoder(24, kShape.ram_pages, SIZE_MAX);  // pages evict each other
  Bytes source(kShape.ram_pages * kPageBytes);
  Bytes backup = source;
  for (int epoch = 0; epoch < 300; ++epoch) {
    Bytes bytes(sizeof(EpochHeader));
    for (uint64_t page = random.Below(9); page < kShape.ram_pages; page += 1 + random.Below(30)) {
      std::byte* content = source.data() + page * kPageBytes;
      for (uint64_t writes = random.Below(200); writes > 0; --writes)
        content[random.Below(kPageBytes)] = static_cast<std::byte>(random.Below(3));
      AppendPages(encoder, std::array{page}, content, kShape, &bytes);
    }
    ParsedEpoch parsed;
    REQUIRE(Parses(&bytes, &parsed));
    for (const auto& change : parsed.changes)
      change.ApplyTo(backup.data() + change.page * kPageBytes);
    REQUIRE(backup == source);
  }
}

// The encoder has sent all pages. A resync then gives a backup other contents, and the guest writes
// the first ones again. Returns how many pages differ on the backup after the next epoch.
size_t WrongPagesAfterResync(bool forgets) {
  PageEncoder encoder(1, kShape.ram_pages, SIZE_MAX);  // digests stand for all pages but one
  const Bytes content(kPageBytes, std::byte{1});
  const auto encode_all = [&] {
    Bytes bytes(sizeof(EpochHeader));
    for (uint64_t page = 0; page < kShape.ram_pages; ++page)
      AppendPages(encoder, std::array{page}, content.data(), kShape, &bytes);
    return bytes;
  };
  encode_all();
  std::vector backup(kShape.ram_pages, Bytes(kPageBytes, std::byte{2}));
  if (forgets) encoder.Forget();
  Bytes bytes = encode_all();
  ParsedEpoch parsed;
  CHECK(Parses(&bytes, &parsed));
  for (const auto& change : parsed.changes) change.ApplyTo(backup[change.page].data());
  return backup.size() - static_cast<size_t>(std::ranges::count(backup, content));
}

TEST(planted_digests_from_before_a_resync_leave_a_backup_wrong) {
  CHECK(WrongPagesAfterResync(false) == kShape.ram_pages);
  CHECK(WrongPagesAfterResync(true) == 0);
}

TEST(a_pool_encodes_the_same_bytes_as_one_thread) {
  constexpr falcon::GuestShape kLarge{900, 1000};
  falcon::Random random(2);
  const falcon::WorkerPool pool(3, false);
  PageEncoder shared(601, kLarge.ram_pages, SIZE_MAX);  // pages of one call evict each other
  PageEncoder alone(601, kLarge.ram_pages, SIZE_MAX);
  std::vector<uint64_t> pages(kLarge.pages);
  std::iota(pages.begin(), pages.end(), 0);
  Bytes contents(pages.size() * kPageBytes);
  for (int epoch = 0; epoch < 20; ++epoch) {
    for (int writes = 0; writes < 2000; ++writes)
      contents[random.Below(contents.size())] = static_cast<std::byte>(epoch);
    Bytes together;
    Bytes one_by_one;
    AppendPages(shared, pages, contents.data(), kLarge, &together);
    for (const uint64_t page : pages)
      AppendPages(alone, std::array{page}, &contents[page * kPageBytes], kLarge, &one_by_one);
    REQUIRE(together == one_by_one);
  }
}

TEST(epochs_keep_their_bytes_in_the_mapping_and_on_the_heap) {
  falcon::Random random(3);
  falcon::EpochMemory memory(kPageBytes);
  std::array<std::span<std::byte>, 6> blocks{};
  std::array<Bytes, 6> contents{};
  for (int round = 0; round < 2000; ++round) {
    const size_t at = random.Below(blocks.size());
    REQUIRE(std::ranges::equal(blocks[at].first(contents[at].size()), contents[at]));
    if (!blocks[at].empty()) memory.Free(blocks[at]);
    const std::span<std::byte> block = memory.Allocate(1 + random.Below(kPageBytes / 2));
    std::ranges::fill(block, static_cast<std::byte>(round));
    contents[at].assign(1 + random.Below(block.size()), block[0]);
    blocks[at] = memory.Shrink(block, contents[at].size());
  }
  for (const auto block : blocks) memory.Free(block);
  CHECK(memory.Allocate(kPageBytes).data() == memory.mapping().data());
}

TEST(ranges_lie_on_the_disks_and_ascend) {
  const auto parses = [](std::initializer_list<falcon::PageRun> ranges) {
    Bytes bytes(sizeof(EpochHeader));
    for (const falcon::PageRun range : ranges) PageEncoder::AppendRange(range, &bytes);
    ParsedEpoch parsed;
    return Parses(&bytes, &parsed) && parsed.zeroed.size() == ranges.size();
  };
  CHECK(parses({{64, 100}, {164, 924}}));
  CHECK(!parses({{63, 2}}));
  CHECK(!parses({{64, 1025}}));
  CHECK(!parses({{64, 0}}));
  CHECK(!parses({{64, SIZE_MAX}}));
  CHECK(!parses({{100, 10}, {109, 1}}));
}

// All pieces together.
std::optional<PageSet> ChangedSince(const EpochHistory& history, uint64_t epoch) {
  size_t next = 0;
  std::optional<PageSet> changed = history.ChangedSince(epoch, &next);
  while (changed.has_value() && next != 0)
    changed->Unite(history.ChangedSince(epoch, &next).value_or(PageSet()));
  return changed;
}

TEST(the_history_has_all_of_a_range) {
  falcon::PlaneEvents events;
  falcon::Aside aside(false);
  EpochHistory history(&events, &aside);
  history.Begin(kShape);
  history.Complete(HeaderOf(1, 1), 0);
  history.Written(falcon::PageRun{64 + 255, 258}, 2);
  history.ReportExtents();
  history.Complete(HeaderOf(1, 2), 0);
  const std::array<uint32_t, 2> extents{0, 3};
  CHECK(std::ranges::equal(events.queue().front().bytes, std::as_bytes(std::span(extents))));
  CHECK(history.unreported_pages() == 258);
  CHECK(ChangedSince(history, 1).value_or(PageSet()).Count() == size_t{6} * 64);
}

TEST(only_memory_that_the_last_epoch_wrote_counts_as_rewritten) {
  falcon::PlaneEvents events;
  falcon::Aside aside(false);
  EpochHistory history(&events, &aside);
  history.Begin(kShape);
  history.Written(1, 1);
  history.Complete(HeaderOf(1, 1), 0);
  history.Written(2, 2);
  history.Written(kShape.ram_pages, 2);
  history.Complete(HeaderOf(1, 2), 0);
  CHECK(history.InLastEpoch(2));
  CHECK(!history.InLastEpoch(1));
  CHECK(!history.InLastEpoch(kShape.ram_pages));
}

TEST(the_history_of_the_largest_guest_costs_what_was_written) {
  constexpr size_t kRam = size_t{1} << 28;
  constexpr size_t kDisk = size_t{1} << 34;
  falcon::PlaneEvents events;
  falcon::Aside aside(false);
  EpochHistory history(&events, &aside);
  history.Begin({kRam, kRam + kDisk});
  history.Complete(HeaderOf(1, 1), 0);
  history.Written(falcon::PageRun{kRam + 64, kDisk - 128}, 2);
  history.ReportExtents();
  history.Complete(HeaderOf(1, 2), 0);
  history.Written(kRam - 1, 3);
  history.Written(kRam + kDisk / 2, 3);
  history.Complete(HeaderOf(1, 3), 0);
  CHECK(events.queue().front().bytes.size() == 2 * sizeof(uint32_t));
  // The disk has 2^20 stamps, whatever its size.
  CHECK(ChangedSince(history, 1).value_or(PageSet()).Count() == kDisk + 1);
  CHECK(ChangedSince(history, 2).value_or(PageSet()).Count() == (kDisk >> 20) + 1);
  CHECK(ChangedSince(history, 3).value_or(PageSet(1)).Empty());
}

TEST(a_cached_page_costs_the_blocks_that_changed) {
  PageEncoder encoder(4);
  Bytes page(kPageBytes);
  const auto cost = [&] {
    Bytes bytes;
    AppendPages(encoder, std::array{uint64_t{7}}, page.data(), kShape, &bytes);
    return bytes.size();
  };
  CHECK(cost() == PageEncoder::kPageBytesMax);
  CHECK(cost() == 0);
  page.back() = std::byte{1};
  CHECK(cost() == 16 + 64);
  encoder.Forget();
  CHECK(cost() == PageEncoder::kPageBytesMax);
}

size_t CostOf(PageEncoder* encoder, uint64_t page, const Bytes& content) {
  Bytes bytes;
  AppendPages(*encoder, std::array{page}, content.data(), kShape, &bytes);
  return bytes.size();
}

TEST(a_page_outside_the_cache_costs_the_parts_that_changed) {
  for (const size_t parts : {1, 2, 8}) {
    PageEncoder encoder(1, kShape.ram_pages, kShape.ram_pages * parts * sizeof(uint64_t));
    Bytes content(kPageBytes);
    const auto all_cost = [&](size_t bytes) {
      for (uint64_t page = 0; page < kShape.ram_pages; ++page)
        CHECK(CostOf(&encoder, page, content) == bytes);
    };
    all_cost(PageEncoder::kPageBytesMax);
    all_cost(0);
    content.back() = std::byte{1};
    all_cost(16 + kPageBytes / parts);
    encoder.Forget();
    all_cost(PageEncoder::kPageBytesMax);
  }
}

TEST(a_digest_sees_each_byte_in_its_own_part) {
  falcon::SentDigests digests(1, SIZE_MAX);
  Bytes content(kPageBytes);
  digests.Update(0, content.data());
  for (size_t at = 0; at < kPageBytes; ++at) {
    content[at] ^= std::byte{0x80};
    REQUIRE(digests.Update(0, content.data()) == uint64_t{0xFF} << at / 512 * 8);
  }
}

TEST(a_page_that_returns_to_its_content_from_before_the_cache_is_sent) {
  PageEncoder encoder(1, kShape.ram_pages, SIZE_MAX);
  const Bytes first(kPageBytes);
  CostOf(&encoder, 0, first);
  CostOf(&encoder, 0, Bytes(kPageBytes, std::byte{1}));
  for (uint64_t page = 1; page < kShape.ram_pages; ++page) CostOf(&encoder, page, first);
  CHECK(CostOf(&encoder, 0, first) == PageEncoder::kPageBytesMax);
}

TEST(hot_pages_stay_cached_whatever_their_numbers) {
  constexpr falcon::GuestShape kLarge{1 << 20, 1 << 20};
  constexpr uint64_t kCached = 64;
  PageEncoder encoder(kCached);
  const Bytes content(kPageBytes);
  const auto cost = [&](uint64_t page) {
    Bytes bytes;
    AppendPages(encoder, std::array{page}, content.data(), kLarge, &bytes);
    return bytes.size();
  };
  for (uint64_t epoch = 0; epoch < 20; ++epoch) {
    for (uint64_t hot = 0; hot < 7; ++hot)
      CHECK(cost(hot * kCached) == (epoch == 0 ? PageEncoder::kPageBytesMax : 0));
    CHECK(cost((100 + epoch) * kCached) == PageEncoder::kPageBytesMax);
  }
}

TEST(an_epoch_that_is_cut_or_reaches_outside_the_guest_is_refused) {
  const Bytes content(kPageBytes);
  const auto parses = [&](uint64_t page, size_t cut) {
    Bytes bytes(sizeof(EpochHeader));
    PageEncoder encoder(1);
    AppendPages(encoder, std::array{page}, content.data(), kShape, &bytes);
    bytes.resize(bytes.size() - cut);
    ParsedEpoch parsed;
    return Parses(&bytes, &parsed);
  };
  CHECK(parses(kShape.pages - 1, 0));
  CHECK(parses(FALCON_CHECKPOINT_DEVICE_PAGE, 0));
  CHECK(!parses(kShape.pages, 0));
  CHECK(!parses(FALCON_CHECKPOINT_DEVICE_PAGE | 1, 0));
  CHECK(!parses(0, 1));
  CHECK(!parses(0, kPageBytes + 1));
}

TEST(changes_are_known_since_each_epoch_of_the_lineage) {
  falcon::PlaneEvents events;
  falcon::Aside aside(false);
  EpochHistory history(&events, &aside);
  const auto changed = [&](uint64_t epoch) {
    return ChangedSince(history, epoch).value_or(PageSet()).Count();
  };
  history.Begin(kShape);
  for (uint64_t epoch = 5; epoch <= 7; ++epoch) {
    history.Written(epoch, epoch);
    history.Complete(HeaderOf(100, epoch), 0);
  }
  // Its guest is activated, and becomes the source of another stream.
  PageSet own(kShape.pages);
  own.Set(20);
  history.Collected(own);
  history.Begin(kShape);
  history.Written(21, 8);
  history.Complete(HeaderOf(200, 8), 0);
  CHECK(changed(5) == 4);
  CHECK(changed(7) == 2);
  CHECK(!ChangedSince(history, 4).has_value());
  CHECK(!ChangedSince(history, 9).has_value());
  history.Forget();
  CHECK(!ChangedSince(history, 7).has_value());
}

TEST(a_disk_extent_is_reported_again_after_a_generation_may_have_been_made) {
  falcon::PlaneEvents events;
  falcon::Aside aside(false);
  EpochHistory history(&events, &aside);
  history.Begin(kShape);
  const auto reported = [&] {
    events.queue().clear();
    history.Written(kShape.ram_pages + 300, 1);
    history.ReportExtents();
    return !events.queue().empty() && events.queue().front().bytes.front() == std::byte{1};
  };
  CHECK(reported());
  CHECK(!reported());
  history.Collected(PageSet(kShape.pages));
  CHECK(reported());
  EpochHeader anchor = HeaderOf(1, 1);
  anchor.anchor = 1;
  history.Complete(anchor, 0);
  CHECK(reported());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
