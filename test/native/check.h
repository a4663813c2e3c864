// Native tests: doctest's assertions, which print the values that they compare, in programs that
// print TAP for the test runner.
//
//   TEST(name) { CHECK(a == b); }
//   int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
#pragma once

#define DOCTEST_CONFIG_SUPER_FAST_ASSERTS
#define DOCTEST_CONFIG_NO_SHORT_MACRO_NAMES
#include <doctest/doctest.h>

#include <cstdio>
#include <cstring>
#include <functional>
#include <ostream>
#include <string>
#include <vector>

namespace falcon::test {

struct Case {
  const char* name;
  void (*run)();
};

inline std::vector<Case>& Cases() {
  static std::vector<Case> cases;
  return cases;
}

inline int& Failures() {
  static int failures = 0;
  return failures;
}

// Why the running case could not run here; empty: it ran.
inline std::string& SkipReason() {
  static std::string reason;
  return reason;
}

// True: the running case is skipped, and must return.
inline bool SkipUnderThreadSanitizer([[maybe_unused]] const char* why) {
#ifdef __SANITIZE_THREAD__
  SkipReason() = why;
#endif
  return !SkipReason().empty();
}

struct Registrar {
  Registrar(const char* name, void (*run)()) { Cases().push_back({name, run}); }
};

inline void Fail(const char* file, int line, const std::string& text) {
  ++Failures();
  std::printf("# %s:%d: %s\n", file, line, text.c_str());
  std::fflush(stdout);
}

// Runs all cases, or those whose name contains argv[1]. It fails if there is none.
int Main(int argc, char** argv);

}  // namespace falcon::test

#define TEST(name)                                                      \
  static void name();                                                   \
  static const ::falcon::test::Registrar registrar_##name(#name, name); \
  static void name()

// doctest cannot take `a && b` or `a || b` apart: make two checks, or add parentheses.
#define CHECK(...) DOCTEST_CHECK(__VA_ARGS__)

// Ends the running case at once.
#define REQUIRE(...)                                           \
  do {                                                         \
    const int failures_before = ::falcon::test::Failures();    \
    DOCTEST_CHECK(__VA_ARGS__);                                \
    if (::falcon::test::Failures() != failures_before) return; \
  } while (0)
