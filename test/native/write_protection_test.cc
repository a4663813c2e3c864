// When a checkpoint leaves the dirty pages writable.
#include "plane/stream/write_protection.h"

#include <set>

#include "check.h"

namespace {

using namespace falcon;

struct Load {
  size_t hot = 0;
  size_t touched = 0;  // in every epoch, without a change
  size_t fresh = 0;    // others in each epoch
};

struct Costs {
  size_t faults = 0;
  size_t copies = 0;
};

class Guest {
 public:
  Costs Run(size_t epochs, const Load& load) {
    Costs costs;
    for (size_t epoch = 0; epoch < epochs; ++epoch) {
      const size_t writable = dirty_.size();
      for (size_t page = 0; page < load.hot + load.touched; ++page) dirty_.insert(page);
      for (size_t page = 0; page < load.fresh; ++page) dirty_.insert(next_fresh_++);
      costs.faults += dirty_.size() - writable;
      costs.copies += dirty_.size();
      Checkpoint(load.hot + load.fresh);
    }
    return costs;
  }

 private:
  void Checkpoint(size_t changed) {
    EpochWrites writes{.unchanged = dirty_.size() - changed};
    for (const size_t page : dirty_) ++(before_.contains(page) ? writes.rewritten : writes.fresh);
    before_ = dirty_;
    if (!protection_.keeps_writable()) dirty_.clear();
    protection_.Encoded(writes);
  }

  WriteProtection protection_;
  std::set<size_t> dirty_, before_;
  size_t next_fresh_ = 1 << 20;
};

TEST(pages_that_every_epoch_writes_rarely_fault) {
  const Costs costs = Guest().Run(1000, {.hot = 55, .touched = 52, .fresh = 7});
  CHECK(costs.faults < 114'000 / 4);
  CHECK(costs.copies < 114'000 * 3 / 2);
}

TEST(a_guest_that_writes_new_pages_has_none_copied_twice) {
  const Costs costs = Guest().Run(100, {.hot = 50, .fresh = 1000});
  CHECK(costs.copies == 105'000);
}

TEST(pages_that_fall_out_of_use_are_copied_twice_more_at_most) {
  Guest guest;
  guest.Run(10, {.hot = 2000});
  CHECK(guest.Run(100, {.hot = 10}).copies <= 100 * 10 + 2 * 2000);
}

TEST(a_steady_guest_is_protected_now_and_then) {
  Guest guest;
  guest.Run(2, {.hot = 100});
  CHECK(guest.Run(640, {.hot = 100}).faults == 1000);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
