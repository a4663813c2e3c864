// The thread that drives a data plane: it loops over PollOnce, spins for a while when there is
// nothing to do, then arms the doorbells, looks once more and sleeps on file descriptors with a
// bound.
#pragma once

#include <sys/epoll.h>

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "fabric/fabric.h"
#include "fabric/mixed.h"
#include "fabric/verbs.h"
#include "log/wal.h"
#include "os/inheriting_mutex.h"
#include "os/status.h"
#include "os/unique_fd.h"
#include "os/unique_mapping.h"
#include "plane/connector.h"
#include "plane/data_plane.h"
#include "plane/load.h"
#include "plane/tap_wire.h"
#include "vm/rings/builtin_service.h"
#include "vm/rings/vm_link.h"

namespace falcon {

struct ReactorOptions {
  PlaneOptions plane;
  WalOptions wal;
  std::string fabric = "shm";  // or "tcp", "verbs"
  std::string shm_directory;
  std::string shm_name;
  std::string fabric_address;   // tcp: where peers reach this replica
  uint16_t fabric_port = 0;     // tcp: the owner listens there; 0: the fabric does, on any port
  bool fabric_encrypts = true;  // tcp
  VerbsOptions verbs;
  bool vm = true;         // false: a witness
  bool builtin = false;   // the built-in service instead of QEMU
  std::string vm_socket;  // QEMU attaches here
  // One for each of the VM's network cards; none: frames come from tests only. QEMU attaches the
  // cards behind the first at `vm_socket`.1 and so on.
  std::vector<std::string> taps;
  // Descriptors that stay the caller's. The taps that the last daemon's QEMU has open, and a file
  // for PlaneOptions::flow_record; -1: none.
  std::vector<int> open_taps;
  int flow_record = -1;
  int mtu = 0;  // what the taps carry at least
  uint64_t vm_ring_bytes = 1 << 20;
  StagingSize staging;
  bool busy = false;  // never sleep
  Nanoseconds spin = 10 * kMicrosecond;
  bool realtime = false;  // the reactor's thread; the log's has an option of its own
};

enum class VmHappened : uint8_t { kAttached, kDetached, kRefused };

class Reactor {
 public:
  // Called from the reactor thread when events or VM events are waiting; must be quick.
  using Notify = std::function<void()>;

  Reactor();
  ~Reactor();
  Reactor(const Reactor&) = delete;
  Reactor& operator=(const Reactor&) = delete;

  // Opens the log, the fabric, the tap and the VM's socket; nothing runs yet.
  Status Open(const ReactorOptions& options);
  [[nodiscard]] const RecoveredLog& recovered() const { return recovered_; }
  // Whole entries of the recovered log from op `from` on, some of them at a time; none at its end.
  // Before Start.
  Status ReadLog(Op from, std::vector<std::byte>* into);
  // What peers need to reach this replica; it may change with each connection.
  [[nodiscard]] std::string descriptor();
  // With `verbs`: what they need to reach it over tcp instead.
  [[nodiscard]] std::string tcp_descriptor() const {
    return mixed_ == nullptr ? "" : mixed_->TcpDescriptor();
  }
  [[nodiscard]] const std::vector<UniqueFd>& taps() const { return taps_; }
  bool tap_gso_ = false;  // they have a virtio-net header

  Status Start(Notify notify);
  void Stop();  // idempotent; the log is drained and everything closed
  // After Stop, if the guest is paused and stays: appends its connections to the record of flows.
  void LeaveGuest();
  [[nodiscard]] bool log_failed() const { return wal_ != nullptr && wal_->failed(); }

  // Which RDMA port carries the log; nothing on another fabric.
  [[nodiscard]] std::optional<VerbsLink> link();
  // DataPlane::Connect, on the reactor thread, once that is prepared. A failure is an event.
  void Connect(PeerId peer, uint64_t connection, std::string descriptor);
  // Fabric::SetRoute, before the next Connect.
  void SetRoute(PeerId peer, Route route);
  // Runs `command` on the reactor thread soon, in the order of the calls.
  void Post(std::function<void(DataPlane&)> command);
  // The deciding thread is alive.
  void Tick() { tick_at_.store(MonotonicNow(), std::memory_order_relaxed); }
  // Lets one QEMU attach to rings made empty. `links`: it is connected already, for each card.
  void ExpectVm(std::vector<UniqueFd> links = {});
  // Fabric::TakeStream, on the reactor thread.
  void TakeStream(UniqueFd stream, std::vector<std::byte> head);
  // Attaches to the taps that were deleted and made anew. Returns how many.
  int RestoreTaps();
  // Returns the addresses that the guest has newly sent from.
  [[nodiscard]] std::vector<Address> TakeSourceAddresses();
  void StartLoad(const LoadOptions& load);

  // Takes what has happened since the last call.
  void TakeEvents(std::vector<PlaneEvent>* events, std::vector<VmHappened>* vm);
  void TakeSnapshot(PlaneSnapshot* snapshot, LoadResult* load);

 private:
  class MonotonicClock;

  Status OpenCards();
  Status MapFlowRecord();
  Status OpenFabric();
  [[nodiscard]] TcpFabricOptions TcpOptions() const;
  Status OpenVerbs();
  void Run();
  bool Due();
  int Round(Nanoseconds now);
  int RunCommands();
  [[nodiscard]] bool IsAttached() const;
  void PollVm();
  int PollTap();
  void Publish(Nanoseconds now);
  void PublishDescriptor();
  void Sleep(Nanoseconds until);
  void NoteStall(Nanoseconds late);
  Status Watch(int fd, uint32_t flags = 0);
  // Each write to it is an event, so it is never read.
  Status WatchDoorbell(int fd) { return Watch(fd, EPOLLET); }

  ReactorOptions options_;
  std::unique_ptr<Storage> storage_;
  RecoveredLog recovered_;
  std::unique_ptr<Clock> clock_;
  std::unique_ptr<TapWire> wire_;
  std::vector<UniqueFd> taps_;
  UniqueMapping<> flow_record_;
  VmRings rings_;
  VmLink link_;
  std::vector<std::unique_ptr<VmLink>> more_links_;  // of the cards behind the first
  BuiltinService builtin_;
  RingProducer tap_ingress_;  // `vm: none` reads the tap itself
  std::unique_ptr<Fabric> fabric_;
  std::unique_ptr<Wal> wal_;
  std::unique_ptr<DataPlane> plane_;
  std::unique_ptr<Load> load_;
  MixedFabric* mixed_ = nullptr;  // the fabric, with `verbs`
  VerbsFabric* verbs_ = nullptr;  // its part
  std::unique_ptr<Connector> connector_;

  UniqueFd epoll_;
  UniqueFd command_bell_;
  std::thread thread_;
  std::atomic<bool> stop_{false};
  std::atomic<bool> sleeping_{false};
  std::atomic<Nanoseconds> tick_at_{0};
  Notify notify_;

  InheritingMutex commands_mutex_;
  std::vector<std::function<void(DataPlane&)>> commands_;
  std::atomic<bool> commands_waiting_{false};
  std::vector<std::function<void(DataPlane&)>> running_;

  InheritingMutex published_mutex_;
  std::vector<PlaneEvent> published_events_;
  std::vector<VmHappened> published_vm_;
  PlaneSnapshot published_snapshot_;
  std::string published_descriptor_;
  std::optional<VerbsLink> published_link_;
  LoadResult published_load_;
  Nanoseconds next_publish_ = 0;

  bool vm_called_ = true;  // QEMU wants to attach, or has something to say
  Nanoseconds slept_ = 0, stall_max_ = 0;
  uint64_t stalls_ = 0;
};

}  // namespace falcon
