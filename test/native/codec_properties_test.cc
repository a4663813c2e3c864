// The properties of the fuzz targets (fuzz/), on their seeds and on seeded mutations of them. A
// property that does not hold ends the program. FALCON_FUZZ_SEED=n makes other mutations.
#include "check.h"
#include "environment.h"
#include "fuzz/target.h"
#include "os/random.h"

namespace falcon::fuzz {
namespace {

constexpr uint64_t kMutations = 1500;

void Mutate(Random& random, Bytes* bytes) {
  constexpr uint8_t kEdges[] = {0, 1, 0x7F, 0x80, 0xFF};
  const size_t at = random.Below(bytes->size());
  const auto place = bytes->begin() + static_cast<ptrdiff_t>(at);
  const uint64_t how = random.Below(8);
  if (how == 0) {
    bytes->resize(at + 1);
  } else if (how < 3) {
    const size_t count = std::min<size_t>(1 + random.Below(8), bytes->size() - at);
    std::fill_n(place, count, std::byte{kEdges[random.Below(std::size(kEdges))]});
  } else {
    *place ^= std::byte{1} << random.Below(8);
  }
}

void Try(const Target& target) {
  Random random(test::FromEnvironment("FALCON_FUZZ_SEED", 1));
  const std::vector<Seed> seeds = target.seeds();
  REQUIRE(!seeds.empty());
  for (const Seed& seed : seeds) target.run(Input(seed.bytes()));
  for (uint64_t left = test::FromEnvironment("FALCON_FUZZ_MUTATIONS", kMutations); left > 0;
       --left) {
    Bytes bytes = seeds[random.Below(seeds.size())].bytes();
    for (uint64_t times = 1 + random.Below(4); times > 0; --times) Mutate(random, &bytes);
    target.run(Input(bytes));
  }
}

TEST(frames) { Try(kFrames); }
TEST(log_entries) { Try(kEntries); }
TEST(wal) { Try(kWal); }
TEST(rings) { Try(kRings); }
TEST(checkpoints) { Try(kCheckpoints); }
TEST(fabric_records) { Try(kFabric); }
TEST(fabric_handshake) { Try(kHandshake); }

}  // namespace
}  // namespace falcon::fuzz

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
