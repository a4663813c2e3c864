// Which input waits for more, and for how long.
#include "plane/port/input_batch.h"

#include "frame_builder.h"

namespace {

using namespace falcon;
using namespace falcon::test;

const Bytes kAck = Make({.flags = kTcpAck});
const Bytes kFull = Make({.flags = kTcpAck, .payload = Bytes(1460)});
const Bytes kFullPushed = Make({.flags = kTcpAck | kTcpPsh, .payload = Bytes(1460)});
const Bytes kRequest = Make({.flags = kTcpAck | kTcpPsh, .payload = Bytes(1200)});

struct Primary {
  // Commits the frames as one batch. Returns how long the next batch has to wait.
  Nanoseconds Commit(std::initializer_list<Bytes> frames) {
    now += 100 * kMicrosecond;
    for (const Bytes& frame : frames) batch.Add(frame, now);
    batch.Close(++op, now);
    return batch.NextAt(op) - now;
  }
  InputBatch batch;
  Nanoseconds now = kSecond;
  Op op = 0;
};

TEST(requests_do_not_wait) {
  Primary primary;
  for (int i = 0; i < 100; ++i) CHECK(primary.Commit({kFullPushed}) == 0);
  for (int i = 0; i < 100; ++i) CHECK(primary.Commit({Bytes(5)}) == 0);
  for (int i = 0; i < 100; ++i) {
    CHECK(primary.Commit({kFull, kFull, kRequest}) == 0);
    CHECK(primary.Commit({kAck, kAck}) == 0);
  }
}

TEST(a_transfer_waits_in_proportion_to_its_age_until_it_ends) {
  for (const bool upload : {false, true}) {
    Primary primary;
    Nanoseconds wait = 0;
    for (int i = 0; i < 200; ++i) {
      wait = upload ? primary.Commit({kFull, kFullPushed}) : primary.Commit({kAck});
      CHECK(wait <= (primary.now - kSecond) / 4);
    }
    CHECK(wait > kMillisecond);
    CHECK(primary.Commit({kRequest}) == 0);
  }
}

TEST(keepalives_are_no_transfer) {
  Primary primary;
  for (int i = 0; i < 100; ++i, primary.now += kSecond) CHECK(primary.Commit({kAck}) == 0);
}

TEST(the_wait_is_bounded_in_frames_and_in_time) {
  Primary fast, slow;
  for (int i = 0; i < 200; ++i, slow.now += 10 * kMillisecond) {
    CHECK(fast.Commit({kFull, kFull, kFull, kFull, kFull, kFull}) <= 400 * kMicrosecond);
    CHECK(slow.Commit({kFull}) <= 4 * kMillisecond);
  }
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
