// When a primary makes marks of its own output.
#include "plane/output/output_commit.h"

#include "frame_builder.h"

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

TEST(a_backup_makes_marks) {
  Primary primary;
  primary.commit.StopLeading();
  CHECK(primary.commit.WantsMarks());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
