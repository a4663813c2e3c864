#include "plane/reactor.h"

#include <fcntl.h>
#include <net/if.h>
#include <sched.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>

#include "fabric/shm.h"
#include "fabric/tcp.h"
#include "os/check.h"
#include "os/realtime.h"
#include "os/tap.h"
#include "os/threads.h"
#include "os/worker_pool.h"
#include "pages/file_io.h"
#include "plane/spin_policy.h"

namespace falcon {
namespace {

// QEMU could make the record of flows as large as it likes.
constexpr size_t kLeftStateMaxBytes = size_t{1} << 30;

// What the file has from `at` on; empty if that is too much, or cannot be read.
std::vector<std::byte> ReadBehind(int fd, size_t at) {
  const auto end = static_cast<size_t>(std::max<off_t>(lseek(fd, 0, SEEK_END), 0));
  if (end <= at || end - at > kLeftStateMaxBytes) return {};
  std::vector<std::byte> bytes(end - at);
  if (ReadOrWriteAll(pread, fd, at, std::span(bytes)) != 0) bytes.clear();
  return bytes;
}

constexpr Nanoseconds kPublishInterval = kMillisecond;
constexpr Nanoseconds kStall = 10 * kMillisecond;
// A reactor that never sleeps hears no descriptor.
constexpr Nanoseconds kVmLookInterval = 20 * kMillisecond;
constexpr int kTapFramesPerRound = 64;
// A reactor that never sleeps lets others run when it has found nothing for so long: longer than
// most answers take, so that who has a processor of its own does not lose it while it waits for
// one, and far shorter than a time slice (3 to 8 ms), which whoever shares its processor would
// otherwise wait for; the peer that it waits for may be that one.
constexpr Nanoseconds kBusyYield = 100 * kMicrosecond;

}  // namespace

class Reactor::MonotonicClock final : public Clock {
 public:
  Nanoseconds Now() override { return MonotonicNow(); }
};

Reactor::Reactor() = default;
Reactor::~Reactor() {
  Stop();
  // A fabric may send from the log's memory, so it goes before the plane; and what sessions hold of
  // the fabric before that.
  if (plane_ != nullptr) plane_->sessions().End();
  fabric_.reset();
}

Status Reactor::ReadLog(Op from, std::vector<std::byte>* into) {
  constexpr size_t kPieceBytes = 1 << 20;
  into->clear();
  if (from > recovered_.last_op) return Ok();
  return wal_->Read(from, recovered_.last_op + 1, kPieceBytes, into);
}

Status Reactor::Open(const ReactorOptions& options) {
  FALCON_CHECK(plane_ == nullptr);
  options_ = options;
  storage_ = MakePosixStorage();
  if (Status s = OpenWal(*storage_, options.wal, &recovered_, &wal_); !s.ok()) return s;
  if (Status s = OpenFabric(); !s.ok()) return s;
  if (Status s = fabric_->AddRegion(0, DataPlane::RegionBytes(options.plane)); !s.ok()) return s;
  if (Status s = OpenCards(); !s.ok()) return s;
  if (Status s = MapFlowRecord(); !s.ok()) return s;
  clock_ = std::make_unique<MonotonicClock>();
  wire_ = std::make_unique<TapWire>(&taps_, tap_gso_);
  plane_ = std::make_unique<DataPlane>(options_.plane, clock_.get(), fabric_.get(), wal_.get(),
                                       recovered_, options.vm ? &rings_ : nullptr, wire_.get());
  if (verbs_ != nullptr) {
    if (Status s = verbs_->AddSource(plane_->log_memory()); !s.ok()) return s;
    // If it cannot be locked, epochs are copied to the fabric's staging ring.
    static_cast<void>(verbs_->AddSource(plane_->stream().memory()));
  }
  if (options.vm && options.builtin) {
    plane_->SetBuiltin(&builtin_);
    builtin_.Attach(&rings_);
    tap_ingress_.Attach(rings_, FALCON_RING_INGRESS, rings_.to_falcond_fd());
  }
  PublishDescriptor();
  epoll_.Reset(epoll_create1(EPOLL_CLOEXEC));
  command_bell_.Reset(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK));
  if (!epoll_.valid() || !command_bell_.valid()) return {"INTERNAL", ErrnoText("epoll", errno)};
  connector_ = std::make_unique<Connector>(
      [this](PeerId peer, std::string_view descriptor) {
        return fabric_->Prepare(peer, descriptor);
      },
      [this](const Connector::Request& request, const Status& status) {
        Post([this, request, status](DataPlane& plane) {
          if (!status.ok()) return plane.NotConnected(request.peer, status);
          // A failure is an event, which is published after the descriptor for the next attempt.
          static_cast<void>(plane.Connect(request.peer, request.connection, request.descriptor));
          PublishDescriptor();
        });
      });
  if (Status s = WatchDoorbell(command_bell_.get()); !s.ok()) return s;
  if (Status s = Watch(fabric_->wake_fd()); !s.ok()) return s;
  if (!options.vm) return Ok();
  if (Status s = WatchDoorbell(rings_.to_falcond_fd()); !s.ok()) return s;
  if (options.builtin) return taps_.empty() ? Ok() : Watch(taps_[0].get());
  for (const auto& link : more_links_) {
    if (Status s = Watch(link->listen_fd()); !s.ok()) return s;
  }
  return Watch(link_.listen_fd());
}

// Where the network is, and where the guest will be.
Status Reactor::OpenCards() {
  // An adopted QEMU keeps its taps. Release 0.4.0 opens those of a `vm.qemu` without a header.
  tap_gso_ = !options_.builtin && std::ranges::none_of(options_.open_taps, LacksGsoHeader);
  for (const std::string& name : options_.taps) {
    const size_t card = taps_.size();
    UniqueFd& tap = taps_.emplace_back();
    if (card < options_.open_taps.size())
      tap.Reset(fcntl(options_.open_taps[card], F_DUPFD_CLOEXEC, 0));
    if (!tap.valid() || !AttachTap(tap.get(), name, tap_gso_).ok()) {
      if (Status s = OpenTap(name, tap_gso_, &tap); !s.ok()) return s;
    }
    if (Status s = RaiseMtu(name, options_.mtu); !s.ok()) return s;
  }
  if (!options_.vm) return Ok();
  const size_t cards = std::max<size_t>(options_.taps.size(), 1);
  if (Status s = rings_.Make(options_.vm_ring_bytes, cards, options_.staging); !s.ok()) return s;
  if (options_.builtin) return Ok();
  for (VmRings* card = rings_.next(); card != nullptr; card = card->next()) {
    const auto& link = more_links_.emplace_back(std::make_unique<VmLink>());
    const std::string path = options_.vm_socket + "." + std::to_string(more_links_.size());
    if (Status s = link->Listen(path, card); !s.ok()) return s;
  }
  return link_.Listen(options_.vm_socket, &rings_);
}

int Reactor::RestoreTaps() {
  int restored = 0;
  for (size_t card = 0; card < taps_.size(); ++card) {
    const std::string& name = options_.taps[card];
    // Otherwise a daemon that may make taps would make one that ends with it.
    if (!TapNameOf(taps_[card].get()).empty() || if_nametoindex(name.c_str()) == 0) continue;
    if (AttachTap(taps_[card].get(), name, tap_gso_).ok()) ++restored;
  }
  return restored;
}

std::vector<Address> Reactor::TakeSourceAddresses() { return wire_->sources().TakeNew(); }

Status Reactor::MapFlowRecord() {
  if (options_.flow_record < 0) return Ok();
  const size_t bytes = FlowRecordBytes(options_.plane.flows);
  // It is cut off below, since it is valid only until the guest runs again.
  options_.plane.left_state = ReadBehind(options_.flow_record, bytes);
  if (ftruncate(options_.flow_record, static_cast<off_t>(bytes)) != 0 ||
      !flow_record_.Map(bytes, MAP_SHARED, options_.flow_record))
    return {"GUEST_MEMORY", ErrnoText("map the record of flows", errno)};
  options_.plane.flow_record = flow_record_.bytes();
  return Ok();
}

void Reactor::LeaveGuest() {
  if (options_.flow_record < 0 || plane_ == nullptr) return;
  const std::vector<std::byte> state = plane_->LeaveGuest();
  // A part of it would not be parsed.
  static_cast<void>(ReadOrWriteAll(pwrite, options_.flow_record,
                                   FlowRecordBytes(options_.plane.flows), std::span(state)));
}

Status Reactor::OpenFabric() {
  const PeerId self = options_.plane.self;
  if (options_.fabric == "shm")
    return MakeShmFabric({options_.shm_directory, options_.shm_name, self}, &fabric_);
  if (options_.fabric == "tcp") return MakeTcpFabric(TcpOptions(), self, &fabric_);
  if (options_.fabric == "verbs") return OpenVerbs();
  return {"FABRIC_UNKNOWN", options_.fabric};
}

TcpFabricOptions Reactor::TcpOptions() const {
  TcpFabricOptions tcp;
  tcp.address = options_.fabric_address;
  tcp.port = options_.fabric_port;
  tcp.listens = options_.fabric_port == 0;
  tcp.encrypt = options_.fabric_encrypts || options_.fabric != "tcp";
  return tcp;
}

Status Reactor::OpenVerbs() {
  const PeerId self = options_.plane.self;
  std::unique_ptr<Fabric> verbs;
  if (Status s = MakeVerbsFabric(options_.verbs, self, &verbs); !s.ok()) {
    return {s.code(), s.detail() +
                          "; ibv_devinfo lists devices and ports (rdma.device, port and "
                          "gidIndex of the node choose), and rdma link add NAME type rxe "
                          "netdev DEVICE makes one of an ordinary network device"};
  }
  verbs_ = static_cast<VerbsFabric*>(verbs.get());
  // An owner without a port has no other path to offer.
  if (options_.fabric_port == 0) {
    fabric_ = std::move(verbs);
    return Ok();
  }
  std::unique_ptr<MixedFabric> mixed;
  if (Status s = MixedFabric::Make(std::move(verbs), TcpOptions(), self, &mixed); !s.ok()) return s;
  mixed_ = mixed.get();
  fabric_ = std::move(mixed);
  return Ok();
}

void Reactor::SetRoute(PeerId peer, Route route) {
  Post([this, peer, route = std::move(route)](DataPlane&) { fabric_->SetRoute(peer, route); });
}

void Reactor::Connect(PeerId peer, uint64_t connection, std::string descriptor) {
  // What the earlier connection would still say is nobody's word any more.
  Post([peer](DataPlane& plane) { plane.Disconnect(peer); });
  connector_->Submit({peer, connection, std::move(descriptor)});
}

Status Reactor::Watch(int fd, uint32_t flags) {
  if (fd < 0) return Ok();
  epoll_event event{};
  event.events = EPOLLIN | flags;
  event.data.fd = fd;
  if (epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, fd, &event) != 0 && errno != EEXIST) {
    return {"INTERNAL", ErrnoText("epoll_ctl", errno)};
  }
  return Ok();
}

Status Reactor::Start(Notify notify) {
  FALCON_CHECK(plane_ != nullptr && !thread_.joinable());
  notify_ = std::move(notify);
  if (Status s = wal_->StartThread(); !s.ok()) return s;
  // It has no descriptor before it has a thread.
  if (Status s = Watch(wal_->wake_fd()); !s.ok()) return s;
  Tick();
  thread_ = std::thread([this] { Run(); });
  return Ok();
}

void Reactor::Stop() {
  connector_.reset();
  stop_.store(true, std::memory_order_release);
  if (thread_.joinable()) {
    RingDoorbell(command_bell_.get());
    thread_.join();
  }
  if (wal_ != nullptr) wal_->StopThread();
  notify_ = nullptr;
}

void Reactor::Post(std::function<void(DataPlane&)> command) {
  {
    const std::lock_guard lock(commands_mutex_);
    commands_.push_back(std::move(command));
  }
  commands_waiting_.store(true, std::memory_order_seq_cst);
  if (sleeping_.load(std::memory_order_seq_cst)) RingDoorbell(command_bell_.get());
}

void Reactor::TakeStream(UniqueFd stream, std::vector<std::byte> head) {
  Post([this, shared = std::make_shared<UniqueFd>(std::move(stream)),
        head = std::move(head)](DataPlane&) { fabric_->TakeStream(std::move(*shared), head); });
}

void Reactor::ExpectVm(std::vector<UniqueFd> links) {
  Post(
      [this, shared = std::make_shared<std::vector<UniqueFd>>(std::move(links))](DataPlane& plane) {
        rings_.Reset();
        plane.AttachRings();
        if (options_.builtin) {
          builtin_.Attach(&rings_);
          tap_ingress_.Attach(rings_, FALCON_RING_INGRESS, rings_.to_falcond_fd());
        } else {
          for (const UniqueFd& tap : taps_) DropFrames(tap);
          for (const auto& link : more_links_) link->Expect(true);
          link_.Expect(true);
          for (size_t card = 0; card < std::min(shared->size(), more_links_.size() + 1); ++card)
            (card == 0 ? link_ : *more_links_[card - 1]).Take(std::move((*shared)[card]));
        }
      });
}

void Reactor::StartLoad(const LoadOptions& load) {
  Post([this, load](DataPlane&) { load_ = std::make_unique<Load>(load); });
}

int Reactor::RunCommands() {
  if (!commands_waiting_.load(std::memory_order_relaxed)) return 0;
  commands_waiting_.store(false, std::memory_order_seq_cst);
  {
    const std::lock_guard lock(commands_mutex_);
    running_.swap(commands_);
  }
  const int ran = static_cast<int>(running_.size());
  for (auto& command : running_) command(*plane_);
  running_.clear();
  return ran;
}

bool Reactor::IsAttached() const {
  return link_.attached() && std::ranges::all_of(more_links_, &VmLink::attached);
}

void Reactor::PollVm() {
  // Of the guest they say no more than the first one's.
  for (const auto& link : more_links_) {
    if (link->Poll() == VmLink::Happened::kAttached) (void)Watch(link->connection_fd());
  }
  const VmLink::Happened happened = link_.Poll();
  if (happened == VmLink::Happened::kNothing) return;
  if (happened == VmLink::Happened::kAttached) {
    if (Status s = Watch(link_.connection_fd()); !s.ok()) return;
  }
  plane_->SetGuestProcess(link_.process());
  const std::lock_guard lock(published_mutex_);
  published_vm_.push_back(happened == VmLink::Happened::kAttached   ? VmHappened::kAttached
                          : happened == VmLink::Happened::kDetached ? VmHappened::kDetached
                                                                    : VmHappened::kRefused);
  next_publish_ = 0;
}

// `vm: none` has no QEMU that reads the tap.
int Reactor::PollTap() {
  if (taps_.empty()) return 0;
  int frames = 0;
  alignas(8) static thread_local std::byte buffer[FALCON_FRAME_MAX_BYTES];
  while (frames < kTapFramesPerRound && tap_ingress_.HasSpace(FALCON_FRAME_MAX_BYTES)) {
    const ssize_t got = read(taps_[0].get(), buffer, sizeof buffer);
    if (got <= 0) break;
    FALCON_CHECK(tap_ingress_.Push({buffer, static_cast<size_t>(got)}));
    ++frames;
  }
  tap_ingress_.Ring();
  return frames;
}

int Reactor::Round(Nanoseconds now) {
  int done = RunCommands();
  plane_->Tick(tick_at_.load(std::memory_order_relaxed));
  if (options_.vm && options_.builtin) done += PollTap();
  if (load_ != nullptr) done += load_->Step(*plane_);
  done += plane_->PollOnce(now);
  if (options_.vm && options_.builtin) done += builtin_.Poll();
  if (!plane_->events().empty() || now >= next_publish_) Publish(now);
  return done;
}

// The built-in service and the tap that it has are looked at by rounds alone.
bool Reactor::Due() {
  return options_.builtin || commands_waiting_.load(std::memory_order_relaxed) || plane_->Due();
}

void Reactor::Publish(Nanoseconds now) {
  next_publish_ = now + kPublishInterval;
  bool news = false;
  {
    const std::lock_guard lock(published_mutex_);
    auto& events = plane_->events();
    news = !events.empty() || !published_vm_.empty();
    std::move(events.begin(), events.end(), std::back_inserter(published_events_));
    events.clear();
    plane_->FillSnapshot(&published_snapshot_);
    if (verbs_ != nullptr) published_snapshot_.verbs = verbs_->verbs_counters();
    published_snapshot_.service_frames = builtin_.frames();
    published_snapshot_.service_digest = builtin_.digest();
    published_snapshot_.slept = slept_;
    published_snapshot_.stall_max = stall_max_;
    published_snapshot_.stalls = stalls_;
    if (load_ != nullptr) published_load_ = load_->result();
  }
  if (news && notify_) notify_();
}

void Reactor::Run() {
  NameThread("falcon-reactor");
  if (options_.realtime) MakeRealtime(RealtimePriority::kDataPath);
  const WorkerPool pool(WorkerPool::DefaultWorkers(), options_.realtime);
  SpinPolicy spins;
  Nanoseconds idle_since = 0;
  Nanoseconds next_vm_look = 0;
  bool slept = false;  // since the last look, so epoll has watched the links of an attached guest
  Nanoseconds due = MonotonicNow();  // when this round could have begun
  while (!stop_.load(std::memory_order_acquire)) {
    const Nanoseconds now = MonotonicNow();
    NoteStall(now - due);
    due = now;
    if (vm_called_ || now >= next_vm_look) {
      if (vm_called_ || !slept || !IsAttached()) PollVm();
      vm_called_ = slept = false;
      if (verbs_ != nullptr && verbs_->Maintain(now)) PublishDescriptor();
      next_vm_look = now + kVmLookInterval;
    }
    if (Due() && Round(now) > 0) {
      if (idle_since != 0) spins.Hit();
      idle_since = 0;
      continue;
    }
    if (idle_since == 0) idle_since = now;
    const Nanoseconds spin = spins.ShouldSpin() ? options_.spin : 0;
    if (now - idle_since < (options_.busy ? kBusyYield : spin)) continue;
    idle_since = 0;
    if (options_.busy) {
      sched_yield();
      continue;
    }
    sleeping_.store(true, std::memory_order_seq_cst);
    const bool work = plane_->ArmWake() || commands_waiting_.load(std::memory_order_seq_cst);
    if (!work && Round(MonotonicNow()) == 0) {
      const Nanoseconds from = MonotonicNow();
      const Nanoseconds until = plane_->NextDeadline(from);
      Sleep(until);
      spins.Slept();
      slept = true;
      due = std::min(until, MonotonicNow());
      slept_ += due - from;
    }
    sleeping_.store(false, std::memory_order_relaxed);
    plane_->DisarmWake();
    plane_->BeDue();
  }
}

// A thread that others need within milliseconds: when it was kept from running, an operator should
// see it.
void Reactor::NoteStall(Nanoseconds late) {
  stall_max_ = std::max(stall_max_, late);
  if (late > kStall) ++stalls_;
}

void Reactor::Sleep(Nanoseconds until) {
  const Nanoseconds left = std::max<Nanoseconds>(until - MonotonicNow(), 0);
  const timespec bound{left / kSecond, left % kSecond};
  epoll_event events[8];
  // glibc has a wrapper only since 2.35.
  const int64_t ready = syscall(SYS_epoll_pwait2, epoll_.get(), events, 8, &bound, nullptr, 0);
  for (int i = 0; i < ready; ++i) {
    const int fd = events[i].data.fd;
    const auto calls = [fd](const VmLink& link) {
      return fd == link.listen_fd() || fd == link.connection_fd();
    };
    if (calls(link_) || std::ranges::any_of(more_links_, [&](const auto& l) { return calls(*l); }))
      vm_called_ = true;
  }
}

void Reactor::PublishDescriptor() {
  std::string descriptor = fabric_->Descriptor();
  const std::lock_guard lock(published_mutex_);
  published_descriptor_ = std::move(descriptor);
  if (verbs_ != nullptr) published_link_ = verbs_->link();
}

std::optional<VerbsLink> Reactor::link() {
  const std::lock_guard lock(published_mutex_);
  return published_link_;
}

std::string Reactor::descriptor() {
  const std::lock_guard lock(published_mutex_);
  return published_descriptor_;
}

void Reactor::TakeEvents(std::vector<PlaneEvent>* events, std::vector<VmHappened>* vm) {
  const std::lock_guard lock(published_mutex_);
  events->swap(published_events_);
  vm->swap(published_vm_);
}

void Reactor::TakeSnapshot(PlaneSnapshot* snapshot, LoadResult* load) {
  const std::lock_guard lock(published_mutex_);
  *snapshot = published_snapshot_;
  *load = published_load_;
}

}  // namespace falcon
