#define DOCTEST_CONFIG_IMPLEMENT
#include "check.h"

namespace falcon::test {

int Main(int argc, char** argv) {
  doctest::Context context;
  context.setAsDefaultForAssertsOutOfTestCases();
  context.setAssertHandler([](const doctest::AssertData& failed) {
    Fail(failed.m_file, failed.m_line, std::string(failed.m_expr) + ": " + failed.m_decomp.c_str());
  });
  int number = 0;
  int failed = 0;
  std::printf("TAP version 14\n");
  for (const Case& c : Cases()) {
    if (argc > 1 && std::strstr(c.name, argv[1]) == nullptr) continue;
    Failures() = 0;
    SkipReason().clear();
    c.run();
    const bool ok = Failures() == 0;
    if (!ok) ++failed;
    std::printf("%s %d - %s%s%s\n", ok ? "ok" : "not ok", ++number, c.name,
                SkipReason().empty() ? "" : " # SKIP ", SkipReason().c_str());
    std::fflush(stdout);
  }
  std::printf("1..%d\n", number);
  return number > 0 && failed == 0 ? 0 : 1;
}

}  // namespace falcon::test
