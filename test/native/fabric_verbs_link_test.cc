// The verbs fabric when links, addresses and devices come and go, and its
// choice of port and path. The cases change the network of cluster/softroce/run
// and run nowhere else. What rxe cannot do, wrappers around libibverbs add:
// irdma's rule for reset pairs, calls that fail, a fatal event.
#include <arpa/inet.h>
#include <dlfcn.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <sys/mman.h>

#include <future>
#include <set>
#include <utility>

#include "fabric/verbs_objects.h"
#include "fabric_verbs_bed.h"
#include "os/unique_fd.h"

namespace {

struct Driver {
  bool refuses_reset = false;
  bool refuses_destroy = false;
  bool refuses_deregister = false;
  bool reports_fatal = false;  // once
  bool hides_events = false;
  uint8_t service_level = 0;  // of the last path
  std::set<ibv_qp*> reset_pairs;
} driver;

}  // namespace

#define REAL(name) reinterpret_cast<decltype(&(name))>(dlsym(RTLD_NEXT, #name))

int ibv_modify_qp(ibv_qp* pair, ibv_qp_attr* to, int mask) {
  if (to->qp_state == IBV_QPS_INIT && driver.reset_pairs.contains(pair)) return EINVAL;
  if (to->qp_state == IBV_QPS_RTR) driver.service_level = to->ah_attr.sl;
  if (to->qp_state == IBV_QPS_RESET) {
    if (driver.refuses_reset) return EIO;
    driver.reset_pairs.insert(pair);
  }
  return REAL(ibv_modify_qp)(pair, to, mask);
}

int ibv_destroy_qp(ibv_qp* pair) {
  driver.reset_pairs.erase(pair);
  return driver.refuses_destroy ? EIO : REAL(ibv_destroy_qp)(pair);
}

int ibv_dereg_mr(ibv_mr* key) { return driver.refuses_deregister ? EIO : REAL(ibv_dereg_mr)(key); }

int ibv_get_async_event(ibv_context* context, ibv_async_event* event) {
  if (driver.hides_events) {
    errno = EAGAIN;
    return -1;
  }
  if (!std::exchange(driver.reports_fatal, false)) return REAL(ibv_get_async_event)(context, event);
  *event = {{}, IBV_EVENT_DEVICE_FATAL};
  return 0;
}

namespace {

using namespace falcon;
using namespace falcon::test;
using namespace falcon::test::conformance;

constexpr RegionId kExposed = 2;
constexpr const char* kAddAddress =
    "ip address add 10.9.1.2/24 dev h2 && "
    "ip neighbour replace 10.9.1.2 lladdr 02:00:00:00:00:02 dev h2 nud "
    "permanent && "
    "ip route replace 10.9.1.0/24 dev h2 src 10.9.1.2 table 1002";
constexpr const char* kAddDevice = "rdma link add rxe2 type rxe netdev h2";
constexpr const char* kRemoveDevice = "rdma link delete rxe2";

bool Shell(const char* line) { return std::system(line) == 0; }

// Member 0 on rxe1, and member 1, to which things happen, on rxe2.
struct Pair {
  Pair() {
    for (VerbsOptions& each : bed.options) each.timeout = 16;
  }

  void FollowAddress() {
    bed.options[1].device.clear();
    bed.options[1].address = "10.9.1.2";
  }

  // Every call is a second later, so that the fabric searches.
  VerbsLink Maintain() {
    bed.verbs(1).Maintain(now += kSecond);
    return bed.verbs(1).link();
  }

  // Empty: the link is up.
  bool AwaitDown(const std::string& why) {
    for (const Nanoseconds end = MonotonicNow() + kPatience; MonotonicNow() < end; usleep(20000)) {
      if (Maintain().down == why) return true;
    }
    std::printf("# down: %s\n", bed.verbs(1).link().down.c_str());
    return false;
  }

  bool Delivers(PeerId from, PeerId to) {
    const Bytes data = Pattern(++writes, 3000);
    if (!WriteOne(bed.at(from), to, {0, 0}, data).ok()) return false;
    bed.Drive();
    return Holds(bed.at(to), 0, 0, data);
  }

  // The bridge forwards a moment after the carrier is back, so the first attempts may fail.
  bool Recovers() {
    if (!AwaitDown("")) return false;
    for (const Nanoseconds end = MonotonicNow() + kPatience; MonotonicNow() < end;) {
      if (bed.Connect(0, 1).ok()) return Delivers(0, 1) && Delivers(1, 0);
    }
    return false;
  }

  bool Expose(const ExposedMemory& memory) {
    std::string grant;
    return bed.at(1).Expose(kExposed, 0, memory, &grant).ok() &&
           bed.at(0).Attach(1, kExposed, grant).ok();
  }

  VerbsBed bed;
  Nanoseconds now = 0;
  uint64_t writes = 0;
};

struct SharedPage {
  static constexpr size_t kBytes = 4096;
  ~SharedPage() { munmap(at, kBytes); }
  [[nodiscard]] std::span<std::byte> bytes() const { return {static_cast<std::byte*>(at), kBytes}; }
  void* at = mmap(nullptr, kBytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
};

TEST(the_port_and_gid_follow_the_address) {
  Pair pair;
  pair.FollowAddress();
  pair.bed.StartAll(2);
  CHECK(pair.Maintain().device == "rxe2");
  REQUIRE(Shell("ip address add 10.9.2.2/24 dev h2"));
  pair.Maintain();
  CHECK(pair.Delivers(1, 0));
  pair.bed.options[1].address = "10.9.2.2";
  pair.bed.Start(1);
  CHECK(pair.Maintain().gid == "::ffff:10.9.2.2");
  CHECK(Shell("ip address delete 10.9.2.2/24 dev h2"));
  CHECK(pair.AwaitDown("port 1 of rxe2 has lost the address 10.9.2.2"));
  pair.bed.Start(1);
  CHECK(pair.Maintain().device == "rxe1");
  pair.FollowAddress();
  pair.bed.options[1].device = "rxe3";
  pair.bed.Start(1);
  CHECK(pair.Maintain().gid == "::ffff:10.9.1.3");
}

TEST(a_late_link_is_awaited_and_no_other_port_is_taken) {
  Pair pair;
  pair.FollowAddress();
  pair.bed.StartAll(2);
  REQUIRE(Shell("ip link set p2 down"));
  CHECK(pair.bed.AwaitBroken(1, 0));
  const std::string why = "port 1 of rxe2 is not active";
  CHECK(pair.bed.at(1).BrokenBecause(0) == why);
  pair.bed.Start(1);
  CHECK(pair.Maintain().down == why);
  CHECK(pair.bed.Connect(0, 1).detail() == why);
  CHECK(pair.bed.Connect(1, 0).detail() == "the peer's RDMA link is down: " + why);
  CHECK(Shell("ip link set p2 up"));
  CHECK(pair.Recovers());
}

// The old connection holds the GID's row, so the address comes back in another.
TEST(a_connection_finds_a_moved_gid_without_any_event) {
  Pair pair;
  pair.bed.StartAll(2);
  const int before = pair.Maintain().gid_index;
  driver.hides_events = true;
  CHECK(Shell("ip address delete 10.9.1.2/24 dev h2"));
  CHECK(Shell(kAddAddress));
  // The kernel updates the table in the background.
  bool moved = false;
  for (const Nanoseconds end = MonotonicNow() + kPatience; !moved && MonotonicNow() < end;) {
    moved = pair.bed.at(1).Prepare(0, pair.bed.at(0).Descriptor()).ok() &&
            pair.bed.Connect(0, 1).ok() && pair.bed.verbs(1).link().gid_index != before;
  }
  CHECK(moved);
  CHECK(pair.Delivers(1, 0));
  driver.hides_events = false;
}

TEST(a_member_rejoins_after_ifdown_and_ifup) {
  Pair pair;
  pair.FollowAddress();
  pair.bed.StartAll(2);
  CHECK(Shell("ip address flush dev h2 && ip link set h2 down"));
  CHECK(pair.AwaitDown("port 1 of rxe2 is not active"));
  CHECK(Shell("ip link set h2 up"));
  CHECK(Shell(kAddAddress));
  CHECK(pair.Recovers());
}

TEST(a_removed_device_is_closed_and_used_again_when_it_returns) {
  const SharedPage source;
  Pair pair;
  pair.FollowAddress();
  pair.bed.StartAll(2);
  Fabric& fabric = pair.bed.at(1);
  CHECK(fabric.AddSource(source.bytes()).ok());
  const std::span<std::byte> region = fabric.region(1);
  region[0] = std::byte{7};
  // It returns only when the device is closed.
  auto removed = std::async(std::launch::async, Shell, kRemoveDevice);
  CHECK(pair.AwaitDown("no RDMA device is called rxe2"));
  CHECK(removed.get());
  CHECK(fabric.State(0) == PeerState::kBroken);
  CHECK(!pair.Delivers(1, 0));
  fabric.ArmWake();
  fabric.DisarmWake();
  CHECK(Is(fabric.Prepare(0, pair.bed.at(0).Descriptor()), "FABRIC_CONNECT"));
  CHECK(Shell(kAddDevice));
  CHECK(pair.AwaitDown(""));
  CHECK(!pair.Delivers(0, 1));  // over the old connection
  CHECK(pair.Recovers());
  CHECK(fabric.region(1).data() == region.data());
  CHECK(region[0] == std::byte{7});
  const uint64_t staged = pair.bed.verbs(1).verbs_counters().staged;
  source.bytes()[0] = std::byte{9};
  CHECK(WriteOne(fabric, 0, {0, 0}, source.bytes()).ok());
  pair.bed.Drive();
  CHECK(Holds(pair.bed.at(0), 0, 0, source.bytes()));
  CHECK(pair.bed.verbs(1).verbs_counters().staged == staged);
}

TEST(a_device_that_appears_late_is_found_by_name_and_by_address) {
  Pair named;
  Pair addressed;
  named.bed.options[1].waits_for_device = true;
  addressed.FollowAddress();
  REQUIRE(Shell(kRemoveDevice));
  for (Pair* pair : {&named, &addressed}) {
    pair->bed.Start(0);
    pair->bed.Start(1);
  }
  CHECK(named.Maintain().down == "no RDMA device is called rxe2");
  CHECK(addressed.Maintain().device != "rxe2");
  CHECK(Shell(kAddDevice));
  CHECK(named.Recovers());
  CHECK(addressed.bed.at(1).Prepare(0, addressed.bed.at(0).Descriptor()).ok());
  CHECK(addressed.Maintain().device == "rxe2");
  CHECK(addressed.Recovers());
}

TEST(packets_carry_the_traffic_class) {
  Pair pair;
  pair.bed.options[1].traffic_class = 106;
  pair.bed.options[1].service_level = 3;
  pair.bed.StartAll(2);
  CHECK(driver.service_level == 3);
  const UniqueFd capture(socket(AF_PACKET, SOCK_DGRAM | SOCK_NONBLOCK, 0));
  sockaddr_ll at{};
  at.sll_family = AF_PACKET;
  at.sll_protocol = htons(ETH_P_IP);
  at.sll_ifindex = static_cast<int>(if_nametoindex("h1"));
  REQUIRE(bind(capture.get(), reinterpret_cast<sockaddr*>(&at), sizeof at) == 0);
  CHECK(pair.Delivers(1, 0));
  std::array<uint8_t, 2> ip_header{};
  CHECK(read(capture.get(), ip_header.data(), ip_header.size()) == 2);
  CHECK(ip_header[1] == 106);
}

TEST(the_partition_is_looked_up) {
  Pair pair;
  pair.bed.options[1].pkey = 0x7FFF;
  pair.bed.StartAll(2);
  CHECK(pair.Delivers(1, 0));
  pair.bed.options[1].pkey = 0x8001;
  pair.bed.Start(1);
  CHECK(pair.bed.Connect(0, 1).detail() == "port 1 of rxe2 has no P_Key 0x8001");
}

TEST(a_fatal_event_revokes_access_and_memory_is_locked_again) {
  const SharedPage page;
  Pair pair;
  pair.bed.StartAll(2);
  ExposedMemory memory{page.bytes(), ""};
  REQUIRE(pair.bed.at(1).LockMemory(&memory).ok());
  REQUIRE(pair.Expose(memory));
  driver.reports_fatal = true;
  pair.Maintain();
  CHECK(pair.bed.at(1).State(0) == PeerState::kBroken);
  const Bytes data = Pattern(1, SharedPage::kBytes);
  CHECK(WriteOne(pair.bed.at(0), 1, {kExposed, 0}, data).ok());
  CHECK(pair.bed.AwaitBroken(0, 1));
  CHECK(IsZero(page.bytes()));
  CHECK(pair.Recovers());
  CHECK(!pair.Expose(memory));
  REQUIRE(pair.bed.at(1).LockMemory(&memory).ok());
  REQUIRE(pair.Expose(memory));
  CHECK(WriteOne(pair.bed.at(0), 1, {kExposed, 0}, data).ok());
  pair.bed.Drive();
  CHECK(std::ranges::equal(page.bytes(), data));
}

TEST(access_is_revoked_when_a_key_cannot_be_deregistered) {
  const SharedPage page;
  Pair pair;
  pair.bed.StartAll(2);
  REQUIRE(pair.Expose({page.bytes(), ""}));
  driver.refuses_deregister = true;
  pair.bed.at(1).Conceal(kExposed);
  driver.refuses_deregister = false;
  CHECK(WriteOne(pair.bed.at(0), 1, {kExposed, 0}, Pattern(1, 64)).ok());
  CHECK(pair.bed.AwaitBroken(0, 1));
  CHECK(IsZero(page.bytes()));
  CHECK(pair.Recovers());
}

// Last: a queue pair that is never destroyed keeps its device from being removed.
TEST(access_is_revoked_when_a_queue_pair_cannot_be_stopped) {
  for (const bool refuses_destroy : {false, true}) {
    Pair pair;
    pair.bed.StartAll(2);
    driver.refuses_reset = true;
    driver.refuses_destroy = refuses_destroy;
    pair.bed.at(1).Disconnect(0);
    driver.refuses_reset = driver.refuses_destroy = false;
    CHECK(!pair.Delivers(0, 1));
    CHECK(IsZero(pair.bed.at(1).region(0)));
    CHECK(pair.Recovers());
  }
}

}  // namespace

int main(int argc, char** argv) {
  if (std::getenv("SOFTROCE") == nullptr) {
    for (Case& each : Cases()) each.run = [] { SkipReason() = "needs cluster/softroce/run"; };
  }
  return Main(argc, argv);
}
