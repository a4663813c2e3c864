// When a primary makes marks of its own output, and a planted error for each assertion.
#include "plane/output/output_commit.h"

#include <sys/prctl.h>

#include "child_process.h"
#include "frame_builder.h"
#include "plane_pair.h"

namespace {

using namespace falcon;

constexpr Op kPassiveSince = 5;
constexpr Op kActiveSince = 9;
constexpr Relied kPassive{.peer = 1, .since = kPassiveSince};

// Its backups 1 and 2 are passive.
struct Primary {
  Primary() {
    commit.SetRule({.relied = {kPassive, {.peer = 2, .since = kPassiveSince}}});
    for (const PeerId peer : {PeerId{1}, PeerId{2}}) commit.Streamed(peer, kPassiveSince, 0, 0);
  }

  void Activate(PeerId peer) {
    commit.SetRule({.relied = {kPassive, {peer, kActiveSince, Relied::kAtCapture}}});
    commit.Captured(kActiveSince);
  }

  static PlaneOptions OfThree() {
    PlaneOptions three;
    three.members = 3;
    return three;
  }

  PlaneOptions options = OfThree();
  test::RecordingSink sink;
  std::unique_ptr<FlowTable> flows = MakeFlowTable({}, &sink);
  OutputCommit commit{{&options, nullptr, nullptr, nullptr, flows.get(), nullptr, nullptr}};
};

TEST(passive_backups_need_no_marks_in_the_rule_or_out_of_it) {
  Primary primary;
  CHECK(!primary.commit.WantsMarks());
  primary.commit.SetRule({.relied = {kPassive}});
  CHECK(!primary.commit.WantsMarks());
}

TEST(a_backup_that_becomes_active_needs_marks_until_it_is_passive_again) {
  Primary primary;
  primary.Activate(2);
  CHECK(primary.commit.WantsMarks());
  primary.commit.SetRule({.relied = {kPassive, {.peer = 2, .since = kActiveSince + 1}}});
  primary.commit.Streamed(2, kActiveSince + 1, 0, 0);
  CHECK(!primary.commit.WantsMarks());
}

TEST(an_active_backup_that_leaves_the_rule_before_it_runs_needs_marks_to_return) {
  Primary primary;
  primary.Activate(2);
  primary.commit.SetRule({.relied = {kPassive}});
  CHECK(primary.commit.WantsMarks());
}

TEST(responses_count_as_slow_for_a_second_after_one_was_held_for_long) {
  constexpr Nanoseconds kSent = 5 * kSecond;
  SlowResponses slow;
  slow.Observe(0, kSent);
  slow.Observe(kSent, kSent + 10 * kMillisecond);
  CHECK(!slow.recent());
  slow.Observe(kSent, kSent + 11 * kMillisecond);
  CHECK(slow.recent());
  slow.Observe(0, kSent + 1010 * kMillisecond);
  CHECK(slow.recent());
  slow.Observe(0, kSent + 1011 * kMillisecond);
  CHECK(!slow.recent());
}

TEST(a_backup_makes_marks) {
  Primary primary;
  primary.commit.StopLeading();
  CHECK(primary.commit.WantsMarks());
}

// The message of the assertion that `action` breaks; empty if it breaks none.
std::string BrokenBy(const std::function<void()>& action) {
  const test::Child child([&](int, int to_parent) {
    prctl(PR_SET_DUMPABLE, 0);
    std::ignore = signal(SIGABRT, SIG_DFL);
    dup2(to_parent, STDERR_FILENO);
    action();
    return 0;
  });
  return test::Hear(child.from());
}

TEST(a_rule_cannot_serve_alone_and_rely_on_a_backup) {
  Primary primary;
  OutputRule rule;
  rule.alone = true;
  const auto set = [&] { primary.commit.SetRule(rule); };
  CHECK(BrokenBy(set).empty());
  rule.relied = {kPassive};
  CHECK(BrokenBy(set).ends_with("rule.relied.empty()\n"));
}

TEST(an_epoch_cannot_cover_a_future_frame) {
  Primary primary;
  const auto acknowledge = [&] { primary.commit.Streamed(1, kPassiveSince, 1, 0); };
  CHECK(BrokenBy(acknowledge).ends_with("covered <= held_.last()\n"));
}

TEST(a_gate_cannot_stay_open_on_a_backup) {
  const Primary base;
  const test::Pair pair(1 << 16);
  test::FixedClock clock;
  PlaneEvents events;
  const test::Member& member = pair.member[0];
  Replication backup(base.options, &clock, member.fabric.get(), member.wal.get(), {}, &events);
  Gate gate({});
  OutputCommit commit({&base.options, &clock, &backup, &gate, base.flows.get(), &events, nullptr});
  const std::array<std::byte, 60> frame{};
  const auto send = [&] { std::ignore = commit.TakeAck(frame, 0); };
  CHECK(BrokenBy(send).empty());
  gate.Arm();
  REQUIRE(gate.Beat(clock.now, clock.now));
  gate.Acknowledged(gate.round());
  REQUIRE(gate.Open(clock.now));
  CHECK(BrokenBy(send).ends_with("leading()\n"));
  events.Fail({"DISK_FAILED", "a fatal error ends the role at once, and has its own report"});
  CHECK(BrokenBy(send).empty());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
