// One member that reaches some peers over tcp. Shared memory stands in for RDMA.
#include <poll.h>

#include <filesystem>
#include <memory>
#include <string>

#include "check.h"
#include "fabric/mixed.h"
#include "fabric/shm.h"
#include "fabric_bed.h"
#include "fabric_tcp_bed.h"
#include "wait_until.h"

namespace {

using falcon::Fabric;
using falcon::MixedFabric;
using falcon::PeerId;
using falcon::PeerState;
using falcon::test::conformance::Word;
using falcon::test::conformance::WordBytes;
using falcon::test::conformance::WriteOne;
using falcon::test::tcp::PollUntil;

class Members {
 public:
  Members() {
    for (const PeerId id : {PeerId{0}, PeerId{1}}) {
      std::unique_ptr<Fabric> shm;
      CHECK(falcon::MakeShmFabric({directory_, std::to_string(id), id}, &shm).ok());
      std::unique_ptr<MixedFabric>& made = id == 0 ? one : other;
      CHECK(MixedFabric::Make(std::move(shm), falcon::test::tcp::Local(), id, &made).ok());
      CHECK(made->AddRegion(0, falcon::test::kRegion0Bytes).ok());
    }
  }
  ~Members() {
    one.reset();
    other.reset();
    std::error_code ignored;
    std::filesystem::remove_all(directory_, ignored);
  }
  Members(const Members&) = delete;
  Members& operator=(const Members&) = delete;

  bool Connect(uint64_t connection, bool by_tcp) {
    const auto of = [by_tcp](const MixedFabric& fabric) {
      return by_tcp ? fabric.TcpDescriptor() : fabric.Descriptor();
    };
    const std::string ours = of(*one);
    return one->Connect(1, connection, of(*other)).ok() &&
           other->Connect(0, connection, ours).ok() && Until([this] {
             return one->State(1) == PeerState::kUp && other->State(0) == PeerState::kUp;
           });
  }
  bool Until(const std::function<bool()>& done) const {
    return PollUntil({one.get(), other.get(), witness.get()}, done);
  }

  std::unique_ptr<MixedFabric> one, other;
  std::unique_ptr<Fabric> witness = falcon::test::tcp::MakeMember(2);

 private:
  std::string directory_ = "/dev/shm/falcon-mixed-" + std::to_string(getpid());
};

TEST(a_pair_changes_its_fabric_and_keeps_its_regions) {
  Members members;
  for (uint64_t connection = 1; connection <= 4; ++connection) {
    REQUIRE(members.Connect(connection, connection % 2 == 0));
    CHECK(members.one->Posted(1) == 0);
    CHECK(WriteOne(*members.one, 1, {0, 8 * connection}, WordBytes(connection)).ok());
    CHECK(members.Until([&] { return Word(*members.other, 0, 8 * connection) == connection; }));
    CHECK(Word(*members.other, 0, 8) == 1);
  }
  CHECK(members.one->counters().writes == 4);
}

TEST(a_witness_on_tcp_wakes_a_member_whose_other_peer_is_not) {
  Members members;
  MixedFabric& one = *members.one;
  REQUIRE(members.Connect(1, false));
  REQUIRE(one.Connect(2, 2, members.witness->Descriptor()).ok());
  REQUIRE(members.witness->Connect(0, 2, one.TcpDescriptor()).ok());
  REQUIRE(members.Until([&] {
    return one.State(2) == PeerState::kUp && members.witness->State(0) == PeerState::kUp;
  }));
  CHECK(!one.IsQuiet());
  one.ArmWake();
  const uint64_t word = 7;
  CHECK(WriteOne(*members.witness, 0, {0, 0}, WordBytes(word)).ok());
  members.witness->Ring(0);
  pollfd wait{one.wake_fd(), POLLIN, 0};
  CHECK(poll(&wait, 1, falcon::test::kWatchdogMs) == 1);
  one.DisarmWake();
  CHECK(members.Until([&] { return Word(one, 0, 0) == word; }));
  CHECK(one.State(1) == PeerState::kUp);
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
