// How fast input is taken: as fast as the guests that count take it.
#include "plane/port/pace.h"

#include "check.h"

namespace {

using namespace falcon;

constexpr PeerId kSelf = 0, kBackup = 1;

struct Stream {
  Stream() {
    pace.Begin(0, now);
    Run(10 * kMillisecond, 0, 0);  // everybody is level
  }
  // An entry each millisecond; where the guests stand at the end.
  void Run(Nanoseconds time, Op own_lag, std::optional<Op> backup_lag) {
    for (const Nanoseconds end = now + time; now < end;) {
      now += kMillisecond;
      pace.Proposed(++last, now);
      pace.Look(kSelf, last - std::min(last, own_lag), true, now);
      pace.Look(kBackup,
                backup_lag ? std::optional(last - std::min(last, *backup_lag)) : std::nullopt,
                false, now, spare);
      pace.Judge();
    }
  }
  Nanoseconds now = kSecond;
  Pace pace;
  Op last = 0;
  bool spare = false;
};

TEST(guests_that_keep_up_hold_nobody) {
  Stream s;
  s.Run(3 * kSecond, 50, 200);
  CHECK(!s.pace.DropsDatagram(s.last));
  CHECK(!s.pace.InputWaits());
}

TEST(datagrams_are_dropped_before_input_waits) {
  Stream s;
  s.Run(2 * kSecond, 200, 0);
  CHECK(s.pace.DropsDatagram(s.last));
  CHECK(!s.pace.InputWaits());
  s.Run(2 * kSecond, 1200, 0);
  CHECK(s.pace.InputWaits());
  s.Run(10 * kSecond, 1200, 0);
  CHECK(s.pace.InputWaits());  // nobody else answers
}

TEST(a_burst_of_datagrams_is_cut_at_the_length_of_a_queue) {
  Stream s;
  const Op delivered = s.last;
  size_t taken = 0;
  for (int sent = 0; sent < 50'000; ++sent) {
    if (s.pace.DropsDatagram(delivered)) continue;
    s.last += 2;  // other entries take no room in this queue
    s.pace.ProposedDatagram(s.last);
    ++taken;
  }
  CHECK(taken == Pace::kQueuedDatagrams);
  CHECK(s.pace.DropsDatagram(delivered + 1));
  CHECK(!s.pace.DropsDatagram(delivered + 2));
}

TEST(a_lasting_overload_gets_a_short_queue_and_loses_no_throughput) {
  Pace pace;
  Nanoseconds now = kSecond;
  Op last = 0;
  Op delivered = 0;
  pace.Begin(last, now);
  // The guest takes 20 datagrams in each millisecond.
  const auto run = [&](int milliseconds, int offered) {
    for (; milliseconds > 0; --milliseconds) {
      pace.Look(0, delivered, true, now += kMillisecond);
      pace.Judge();
      for (int sent = 0; sent < offered; ++sent) {
        if (pace.DropsDatagram(delivered)) {
          pace.DroppedDatagram(delivered, now);
        } else {
          pace.ProposedDatagram(++last);
        }
      }
      pace.Proposed(last, now);
      delivered = std::min(last, delivered + 20);
    }
  };
  run(1000, 40);
  CHECK(delivered == 20'000);
  CHECK(last - delivered <= 160);
  CHECK(pace.DropsDatagram(last, 256));
  run(2000, 0);
  run(1, 5000);
  CHECK(last - delivered == Pace::kQueuedDatagrams - 20);
}

TEST(a_backup_holds_all_others_only_for_a_while) {
  Stream s;
  s.Run(2 * kSecond, 0, 1500);
  CHECK(s.pace.InputWaits());
  CHECK(!s.pace.excused(kBackup));
  s.Run(2 * kSecond, 0, 1500);
  CHECK(!s.pace.InputWaits());
  CHECK(!s.pace.DropsDatagram(s.last));
  CHECK(s.pace.excused(kBackup));
  s.Run(kSecond, 0, 500);
  CHECK(s.pace.excused(kBackup));
  s.Run(kSecond, 0, 20);
  CHECK(!s.pace.excused(kBackup));
}

TEST(a_spare_backup_holds_nobody) {
  Stream s;
  s.spare = true;
  s.Run(2 * kSecond, 0, 1500);
  CHECK(!s.pace.InputWaits());
  CHECK(!s.pace.DropsDatagram(s.last));
}

TEST(who_comes_back_is_waited_for_only_when_it_is_level) {
  Stream s;
  s.Run(kSecond, 0, std::nullopt);
  s.Run(5 * kSecond, 0, 1500);
  CHECK(!s.pace.InputWaits());
  CHECK(!s.pace.DropsDatagram(s.last));
  CHECK(s.pace.excused(kBackup));
  s.Run(kMillisecond, 0, 0);
  s.Run(2 * kSecond, 0, 1500);
  CHECK(s.pace.InputWaits());
}

TEST(who_is_not_heard_is_not_waited_for) {
  Stream s;
  s.Run(2 * kSecond, 0, 1500);
  CHECK(s.pace.InputWaits());
  s.Run(10 * kMillisecond, 0, std::nullopt);
  CHECK(!s.pace.InputWaits());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
