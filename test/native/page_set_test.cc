// Sets of pages, against std::set and by their edges.
#include "pages/page_set.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <iterator>
#include <set>
#include <string>
#include <vector>

#include "check.h"
#include "os/random.h"
#include "pages/page_set_layout.h"
#include "pages/page_set_reader.h"

namespace {

using falcon::PageRun;
using falcon::PageSet;
using falcon::Random;
using falcon::SetFormat;
using Model = std::set<size_t>;

PageSet FromModel(size_t pages, const Model& model) {
  PageSet set(pages);
  for (const size_t page : model) set.Set(page);
  return set;
}

Model ToModel(const PageSet& set) {
  Model model;
  for (size_t page = set.Next(0); page < set.pages(); page = set.Next(page + 1)) model.insert(page);
  return model;
}

// Runs and single pages, so that there are full words, empty words and ragged ones.
Model Draw(Random* random, size_t pages) {
  Model model;
  const size_t strokes = random->Below(12);
  for (size_t i = 0; i < strokes; ++i) {
    const size_t first = random->Below(pages);
    const size_t length = random->Chance(1, 2) ? 1 : random->Below(200);
    for (size_t page = first; page < std::min(pages, first + length); ++page) model.insert(page);
  }
  return model;
}

bool SameRuns(const PageSet& set, const Model& model, size_t most) {
  auto expected = model.begin();
  for (PageRun run = set.NextRun(0, most); run.count > 0;
       run = set.NextRun(run.first + run.count, most)) {
    if (run.count > most) return false;
    for (size_t page = run.first; page < run.first + run.count; ++page, ++expected) {
      if (expected == model.end() || *expected != page) return false;
    }
    // It was cut by the bound, by the end, or by a page that is no member.
    const size_t after = run.first + run.count;
    if (run.count < most && after < set.pages() && set.Test(after)) return false;
  }
  return expected == model.end();
}

TEST(a_set_is_a_set) {
  Random random(7);
  for (int round = 0; round < 1500; ++round) {
    const size_t pages = 1 + random.Below(round % 3 == 0 ? 1000 : 200);
    Model a = Draw(&random, pages);
    const Model b = Draw(&random, pages);
    PageSet set = FromModel(pages, a);
    const PageSet other = FromModel(pages, b);
    Model expected;
    switch (round % 5) {
      case 0:
        set.Unite(other);
        std::set_union(a.begin(), a.end(), b.begin(), b.end(),
                       std::inserter(expected, expected.end()));
        break;
      case 1:
        set.Subtract(other);
        std::set_difference(a.begin(), a.end(), b.begin(), b.end(),
                            std::inserter(expected, expected.end()));
        break;
      case 2:
        set.Intersect(other);
        std::set_intersection(a.begin(), a.end(), b.begin(), b.end(),
                              std::inserter(expected, expected.end()));
        break;
      case 3: {
        const PageRun run = {random.Below(pages), 0};
        const size_t count = random.Below(pages - run.first + 1);
        set.SetRun({run.first, count});
        expected = a;
        for (size_t page = run.first; page < run.first + count; ++page) expected.insert(page);
        break;
      }
      default:
        expected = a;
        for (const size_t page : b) {
          set.Clear(page);
          expected.erase(page);
        }
    }
    CHECK(ToModel(set) == expected);
    CHECK(set.Count() == expected.size());
    CHECK(set.Empty() == expected.empty());
    for (size_t page = 0; page < pages; ++page)
      CHECK(set.Test(page) == (expected.count(page) == 1));
    const size_t from = random.Below(pages + 2);
    const auto next = expected.lower_bound(from);
    CHECK(set.Next(from) == (next == expected.end() ? pages : *next));
    CHECK(SameRuns(set, expected, 1 + random.Below(100)));
    CHECK(SameRuns(set, expected, pages));
    std::vector<std::byte> bytes(set.SavedBytes());
    set.Save(bytes);
    PageSet loaded(pages);
    loaded.SetAll();
    CHECK(loaded.Load(bytes).ok());
    CHECK(loaded == set);
    if (falcon::test::Failures() > 0) {
      std::printf("# round %d\n", round);
      return;
    }
  }
}

using Bits = std::vector<bool>;

// Empty, full and mixed chunks, with edges near theirs.
Bits DrawLarge(Random* random, PageSet* set) {
  constexpr size_t kChunk = 32768;
  Bits bits(set->pages());
  const auto place = [&] {
    const size_t near = random->Below(5) * kChunk + random->Below(3);
    return std::min(set->pages(), random->Chance(1, 2) ? near : random->Below(set->pages()));
  };
  for (size_t strokes = random->Below(6); strokes > 0; --strokes) {
    const size_t first = place();
    const size_t end = random->Chance(1, 3) ? std::min(set->pages(), first + 70) : place();
    if (first >= end) continue;
    set->SetRun({first, end - first});
    for (size_t page = first; page < end; ++page) bits[page] = true;
  }
  return bits;
}

PageSet FromBits(const Bits& bits) {
  PageSet set(bits.size());
  for (size_t page = 0; page < bits.size(); ++page) {
    if (bits[page]) set.Set(page);
  }
  return set;
}

Bits FromRuns(const PageSet& set) {
  Bits bits(set.pages());
  for (PageRun run = set.NextRun(0, set.pages()); run.count > 0;
       run = set.NextRun(run.first + run.count, set.pages())) {
    CHECK((run.first == 0 || !set.Test(run.first - 1)));
    for (size_t page = run.first; page < run.first + run.count; ++page) bits[page] = true;
  }
  return bits;
}

bool SurvivesBytes(const PageSet& set, SetFormat format) {
  std::vector<std::byte> bytes;
  set.AppendTo(&bytes, format);
  const bool bounded = bytes.size() <= PageSet::MostBytes(set.pages());
  bytes.push_back(std::byte{7});
  std::span<const std::byte> rest = bytes;
  PageSet taken(set.pages());
  return bounded && taken.TakeFrom(&rest, format).ok() && taken == set && rest.size() == 1;
}

TEST(sets_of_several_chunks) {
  Random random(11);
  for (int round = 0; round < 200; ++round) {
    const size_t pages = round % 2 == 0 ? 131072 : 100000 + random.Below(40000);
    const size_t first = round % 4 == 3 ? 64 * random.Below(1000) : 0;
    PageSet set(pages);
    PageSet other(first + pages + (first > 0 ? random.Below(100) : 0));
    Bits expected = DrawLarge(&random, &set);
    const Bits theirs = DrawLarge(&random, &other);
    if (round % 4 == 0) set.Subtract(other);
    if (round % 4 == 1) set.Intersect(other);
    if (round % 4 == 2) set.UnitePart(other, first);
    if (round % 4 == 3) {
      const size_t middle = 64 * random.Below(other.pages() / 64);
      set.UnitePart(other, first, {middle, other.pages() - middle});
      set.UnitePart(other, first, {0, middle});
    }
    for (size_t page = 0; page < pages; ++page) {
      const bool there = theirs[first + page];
      expected[page] =
          round % 4 >= 2 ? expected[page] || there : expected[page] && there == (round % 4 == 1);
    }
    const size_t cleared = random.Below(pages);
    set.Clear(cleared);
    expected[cleared] = false;
    REQUIRE(FromRuns(set) == expected);
    REQUIRE(set == FromBits(expected));
    REQUIRE(set.Count() == static_cast<size_t>(std::count(expected.begin(), expected.end(), true)));
    REQUIRE(SurvivesBytes(set, SetFormat::kBitmap));
    REQUIRE(SurvivesBytes(set, SetFormat::kRuns));
  }
}

TEST(a_set_of_the_largest_guest_costs_what_it_holds) {
  PageSet set(falcon::kMaxPages);
  set.Set(falcon::kMaxPages - 1);
  set.SetRun({100, size_t{1} << 31});
  PageSet other = set;
  other.Unite(set);
  CHECK(other.Count() == (size_t{1} << 31) + 1);
  CHECK(other.parts() == 4);
  std::vector<std::byte> bytes;
  other.AppendTo(&bytes, SetFormat::kRuns);
  CHECK(bytes.size() == sizeof(uint32_t) + 4 * sizeof(falcon::WordRun));
  CHECK(SurvivesBytes(set, SetFormat::kRuns));
}

TEST(runs_that_do_not_fit_are_refused) {
  const auto takes = [](const std::vector<falcon::WordRun>& runs, uint32_t count) {
    std::vector<std::byte> bytes;
    for (const auto part : {std::as_bytes(std::span(&count, 1)), std::as_bytes(std::span(runs))})
      bytes.insert(bytes.end(), part.begin(), part.end());
    std::span<const std::byte> rest = bytes;
    PageSet set(130);
    return set.TakeFrom(&rest, SetFormat::kRuns).ok();
  };
  CHECK(takes({{0, 2, 5}, {2, 1, 3}}, 2));
  CHECK(!takes({{0, 2, 5}}, 2));
  CHECK(!takes({{0, 2, 5}, {1, 1, 3}}, 2));
  CHECK(!takes({{0, 0, 5}}, 1));
  CHECK(!takes({{2, 1, 4}}, 1));
  CHECK(!takes({{3, 1, 1}}, 1));
  CHECK(!takes({{1, UINT32_MAX, 1}}, 1));
}

TEST(all_of_a_guest) {
  for (const size_t pages : {1u, 63u, 64u, 65u, 127u, 128u, 1000u}) {
    PageSet set(pages);
    CHECK(set.Empty());
    CHECK(set.Next(0) == pages);
    CHECK(set.NextRun(0, 5).count == 0);
    set.SetAll();
    CHECK(set.Count() == pages);
    CHECK(set.NextRun(0, pages + 1).count == pages);
    CHECK(set.NextRun(pages - 1, 9).count == 1);
    CHECK(set.NextRun(pages, 9).count == 0);
  }
  PageSet none(0);
  CHECK(none.Empty());
  CHECK(none.Count() == 0);
  CHECK(none.Next(0) == 0);
  CHECK(none.SavedBytes() == 0);
  CHECK(none.Load({}).ok());
}

TEST(the_bytes_are_those_of_a_bitmap) {
  PageSet set(130);
  for (const size_t page : {0u, 9u, 63u, 64u, 129u}) set.Set(page);
  std::vector<std::byte> bytes(24);
  set.Save(bytes);
  for (size_t page = 0; page < 192; ++page) {
    const bool is = (std::to_integer<unsigned>(bytes[page / 8]) >> page % 8 & 1) != 0;
    CHECK(is == (page < 130 && set.Test(page)));
  }
}

TEST(bytes_that_do_not_fit_are_refused) {
  PageSet set(130);
  set.Set(77);
  const PageSet before = set;
  std::vector<std::byte> bytes(24);
  const auto refused = [&](std::span<const std::byte> what) {
    return std::string(set.Load(what).code()) == "PAGE_SET" && set == before;
  };
  for (size_t length = 0; length < 24; ++length) CHECK(refused(std::span(bytes).first(length)));
  CHECK(refused(std::vector<std::byte>(25)));
  CHECK(refused(std::vector<std::byte>(32)));
  for (size_t bit = 130; bit < 192; ++bit) {
    std::vector<std::byte> beyond(24);
    beyond[bit / 8] = static_cast<std::byte>(1 << bit % 8);
    CHECK(refused(beyond));
  }
}

falcon::Status ReadAll(const std::string& path, PageSet* set) {
  falcon::PageSetReader reader;
  if (falcon::Status s = reader.Open(path, set->pages()); !s.ok()) return s;
  do {
    PageSet piece;
    if (falcon::Status s = reader.Next(&piece); !s.ok()) return s;
    CHECK(piece.parts() <= falcon::kStepParts);
    set->Unite(piece);
  } while (!reader.finished());
  return falcon::Ok();
}

TEST(a_file_of_runs_is_read_in_pieces_unless_it_changes) {
  char path[] = "/tmp/falcon-pages-XXXXXX";
  const falcon::UniqueFd file(mkstemp(path));
  REQUIRE(file.valid());
  PageSet set(1000 * falcon::kSetChunkPages);
  Random random(5);
  for (int i = 0; i < 20000; ++i) set.Set(random.Below(set.pages() >> (i % 2 * 6)));
  std::vector<std::byte> bytes;
  set.AppendTo(&bytes, SetFormat::kRuns);
  CHECK(write(file.get(), bytes.data(), bytes.size()) == static_cast<ssize_t>(bytes.size()));
  PageSet loaded(set.pages());
  CHECK(ReadAll(path, &loaded).ok());
  CHECK(loaded == set);

  falcon::PageSetReader reader;
  CHECK(reader.Open(path, set.pages()).ok());
  CHECK(reader.Next(&loaded).ok());
  const timespec modified[] = {{1, 0}, {1, 0}};
  CHECK(futimens(file.get(), modified) == 0);
  CHECK(std::string(reader.Next(&loaded).code()) == "PAGE_SET");
  CHECK(ftruncate(file.get(), static_cast<off_t>(bytes.size() - sizeof(falcon::WordRun))) == 0);
  CHECK(std::string(reader.Open(path, set.pages()).code()) == "PAGE_SET");
  unlink(path);
}

TEST(a_file_is_loaded_whole_or_not_at_all) {
  char directory[] = "/tmp/falcon-pages-XXXXXX";
  REQUIRE(mkdtemp(directory) != nullptr);
  const std::string path = std::string(directory) + "/dirty";
  PageSet set(100000);
  Random random(3);
  for (int i = 0; i < 5000; ++i) set.Set(random.Below(set.pages()));
  std::vector<std::byte> bytes;
  set.AppendTo(&bytes, SetFormat::kRuns);
  const auto write_file = [&](size_t length) {
    const int fd = open(path.c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0600);
    CHECK(write(fd, bytes.data(), length) == static_cast<ssize_t>(length));
    close(fd);
  };
  const auto refused = [](const std::string& name) {
    PageSet loaded(100000);
    return std::string(ReadAll(name, &loaded).code()) == "PAGE_SET" && loaded.Empty();
  };
  CHECK(refused(path));
  write_file(bytes.size());
  PageSet loaded(set.pages());
  CHECK(ReadAll(path, &loaded).ok());
  CHECK(loaded == set);
  write_file(bytes.size() - 8);
  CHECK(refused(path));
  bytes.resize(bytes.size() + 1);
  write_file(bytes.size());
  CHECK(refused(path));
  CHECK(refused(directory));
  CHECK(unlink(path.c_str()) == 0);
  CHECK(symlink("/dev/zero", path.c_str()) == 0);
  CHECK(refused(path));
  unlink(path.c_str());
  rmdir(directory);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
