// An active backup covers what has left without it only when its guest has produced all of it.
#include "plane/output/arrears.h"

#include "check.h"

namespace {

using falcon::Arrears;
using falcon::kMillisecond;
using falcon::OutputPlace;

OutputPlace OfFlow(uint64_t flow, uint64_t place) { return {0, 80, flow, place}; }
OutputPlace OfFrame(uint64_t number) { return {0, 0, 0, number}; }

TEST(nobody_is_in_sync_by_default) { CHECK(!Arrears().paid()); }

TEST(each_connection_and_frame_is_owed_to_its_end) {
  Arrears arrears(7, 0);
  CHECK(arrears.paid());
  arrears.Owe(OfFlow(1, 100), 0);
  arrears.Owe(OfFlow(1, 300), 0);
  arrears.Owe(OfFlow(1, 200), 0);
  arrears.Owe(OfFrame(5), 0);
  arrears.Pay(OfFrame(6));
  arrears.Pay(OfFlow(1, 200));
  arrears.Pay(OfFlow(2, 300));
  arrears.Pay(OfFrame(5));
  CHECK(!arrears.paid());
  arrears.Pay(OfFlow(1, 300));
  CHECK(arrears.paid());
  arrears.Owe(OfFrame(8), 0);
  arrears.Pay(OfFlow(1, 400));
  CHECK(!arrears.paid());
}

TEST(the_age_is_the_lag_under_steady_load) {
  constexpr uint64_t kLag = 5;
  Arrears arrears(7, 0);
  for (uint64_t ms = 1; ms < 1000; ++ms) {
    const auto now = static_cast<falcon::Nanoseconds>(ms) * kMillisecond;
    arrears.Owe(OfFlow(1, ms), now);
    if (ms > kLag) arrears.Pay(OfFlow(1, ms - kLag));
    CHECK(!arrears.paid());
    CHECK(arrears.Age(now) <= static_cast<falcon::Nanoseconds>(kLag) * kMillisecond);
  }
  CHECK(arrears.Age(2000 * kMillisecond) > 1000 * kMillisecond);
}

TEST(too_many_debts_are_never_paid) {
  Arrears arrears(7, 0);
  for (uint64_t flow = 1; flow <= Arrears::kMost + 1; ++flow) arrears.Owe(OfFlow(flow, 1), 0);
  for (uint64_t flow = 1; flow <= Arrears::kMost + 1; ++flow) arrears.Pay(OfFlow(flow, 1));
  CHECK(!arrears.payable());
  CHECK(!arrears.paid());
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
