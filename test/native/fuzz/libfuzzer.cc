// The entry points of libFuzzer (cluster/build/fuzz). FALCON_FUZZ_TARGET names the target, and its
// seeds are written into the directory FALCON_FUZZ_SEEDS, if that is set.
#define DOCTEST_CONFIG_IMPLEMENT
#include <doctest/doctest.h>

#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <string>

#include "fuzz/target.h"

namespace {

using falcon::fuzz::Target;

const Target* chosen = nullptr;

void WriteSeeds(const std::string& directory) {
  int number = 0;
  for (const falcon::fuzz::Seed& seed : chosen->seeds()) {
    std::ofstream file(directory + "/seed-" + std::to_string(++number), std::ios::binary);
    file.write(reinterpret_cast<const char*>(seed.bytes().data()),
               static_cast<std::streamsize>(seed.bytes().size()));
    FALCON_CHECK(file.flush().good());
  }
}

}  // namespace

extern "C" int LLVMFuzzerInitialize(int* /*argc*/, char*** /*argv*/) {
  // The targets share helpers with the tests. In this context, a CHECK that fails aborts.
  static doctest::Context context;
  context.setAsDefaultForAssertsOutOfTestCases();
  const char* name = std::getenv("FALCON_FUZZ_TARGET");
  for (const Target* target : falcon::fuzz::kTargets) {
    if (name != nullptr && target->name == name) chosen = target;
  }
  if (chosen == nullptr) {
    std::fputs("FALCON_FUZZ_TARGET names no target\n", stderr);
    std::exit(2);
  }
  if (const char* directory = std::getenv("FALCON_FUZZ_SEEDS")) WriteSeeds(directory);
  return 0;
}

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  chosen->run(falcon::fuzz::Input(std::as_bytes(std::span(data, size))));
  return 0;
}
