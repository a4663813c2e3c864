// Bulk work that the calling thread shares with workers.
#include "os/worker_pool.h"

#include <array>
#include <atomic>
#include <latch>

#include "check.h"

namespace {

using falcon::WorkerPool;

TEST(every_piece_is_done_once_before_the_call_returns) {
  for (const size_t workers : {0, 1, 3}) {
    const WorkerPool pool(workers, false);
    for (size_t round = 0; round < 5000; ++round) {
      std::array<int, 7> done{};
      const size_t pieces = round % (done.size() + 1);
      WorkerPool::ParallelFor(pieces, [&](size_t piece) { ++done[piece]; });
      for (size_t piece = 0; piece < done.size(); ++piece)
        REQUIRE(done[piece] == (piece < pieces ? 1 : 0));
    }
  }
}

TEST(pieces_run_at_the_same_time) {
  const WorkerPool pool(3, false);
  std::latch all_there(4);
  std::atomic<int> passed = 0;
  WorkerPool::ParallelFor(4, [&](size_t /*piece*/) {
    all_there.arrive_and_wait();
    ++passed;
  });
  CHECK(passed == 4);
}

TEST(a_thread_without_a_pool_works_alone) {
  const WorkerPool others(3, false);
  std::thread([] {
    const std::thread::id caller = std::this_thread::get_id();
    size_t here = 0;
    WorkerPool::ParallelFor(
        100, [&](size_t /*piece*/) { here += std::this_thread::get_id() == caller ? 1 : 0; });
    CHECK(here == 100);
  }).join();
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
