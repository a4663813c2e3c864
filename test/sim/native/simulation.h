// A whole cluster's data planes in one thread, on the simulated fabric and simulated disks: the
// real log, rings and gates, driven by a test that owns time, the network and every fault.
#pragma once

#include <napi.h>

#include <array>
#include <deque>
#include <map>
#include <memory>
#include <random>
#include <string>
#include <vector>

#include "plane/data_plane.h"
#include "sim/native/sim_clients.h"
#include "sim/native/sim_fabric.h"
#include "sim/native/sim_guest.h"
#include "sim/native/sim_sockets.h"
#include "sim/native/sim_storage.h"
#include "vm/rings/vm_rings.h"

namespace falcon::addon {

class Simulation : public Napi::ObjectWrap<Simulation> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit Simulation(const Napi::CallbackInfo& info);

 private:
  static constexpr const char* kWalDirectory = "/wal";

  // Records what the gate let out, with the time at which it did.
  struct Recorder final : WireSink {
    bool Write(Frame frame) override;
    struct Output {
      Nanoseconds at;
      std::vector<std::byte> frame;
    };
    Clock* clock = nullptr;
    bool transmits = true;
    std::vector<std::vector<std::byte>> probes;  // of the LAN probe, which passes no gate
    std::vector<Output> outputs;
  };
  struct NodeClock final : Clock {
    Nanoseconds Now() override { return now; }
    Nanoseconds now = 0;
  };
  struct Node {
    std::unique_ptr<SimStorage> storage;                     // survives the process
    std::map<std::string, std::vector<std::byte>> snapshot;  // of `storage`, by path
    PlaneOptions options;
    NodeClock clock;
    Recorder wire;
    std::unique_ptr<VmRings> rings;
    std::unique_ptr<VmRings> lost_rings;  // a guest that outlives its daemon still has them
    std::vector<std::byte> flow_record, left_state;
    RingProducer tap;  // what the network sends
    SimGuest guest;
    std::unique_ptr<Fabric> fabric;
    std::unique_ptr<Wal> wal;
    RecoveredLog recovered;
    std::unique_ptr<DataPlane> plane;  // null: the process is dead
    uint64_t taken_frames = 0;
    bool hypervisor_hangs = false;
    bool plane_writes_fail = false;
    bool receives = true;  // from the VM's LAN

    // False: the frame is lost.
    bool Receive(Frame frame) {
      return plane != nullptr && rings != nullptr && receives && !hypervisor_hangs &&
             tap.Push(frame);
    }
  };

  // All take the node's index first.
  Napi::Value Start(const Napi::CallbackInfo& info);  // (node, options, vm) -> recovered
  Napi::Value Kill(const Napi::CallbackInfo& info);   // (node, losePower, keepWire, keepGuest)
  Napi::Value LoseDisk(const Napi::CallbackInfo& info);
  Napi::Value SnapshotLog(const Napi::CallbackInfo& info);
  Napi::Value RestoreLog(const Napi::CallbackInfo& info);
  Napi::Value Poll(const Napi::CallbackInfo& info);     // (node, nowNs, stepWal) -> events waiting
  Napi::Value Events(const Napi::CallbackInfo& info);   // (node) -> events
  Napi::Value Command(const Napi::CallbackInfo& info);  // (node, name, fields)
  Napi::Value Connect(const Napi::CallbackInfo& info);  // (node, peer, connection, descriptor)
  Napi::Value Descriptor(const Napi::CallbackInfo& info);
  Napi::Value Tick(const Napi::CallbackInfo& info);  // (node, nowNs)
  Napi::Value Progress(const Napi::CallbackInfo& info);
  Napi::Value Counters(const Napi::CallbackInfo& info);
  Napi::Value MayRelease(const Napi::CallbackInfo& info);  // (node, nowNs)
  Napi::Value ExpectVm(const Napi::CallbackInfo& info);
  Napi::Value Inject(const Napi::CallbackInfo& info);  // (node, frame) -> taken by the tap
  Napi::Value Outputs(
      const Napi::CallbackInfo& info);  // (node) -> [{atNs, frame}], and forgets them
  // Clients of the guest's registers, over TCP: (count, seed, nowNs) once, then each step (nowNs,
  // ask) -> what they know so far; and what they saw.
  Napi::Value OpenClients(const Napi::CallbackInfo& info);
  Napi::Value StepClients(const Napi::CallbackInfo& info);
  Napi::Value Operations(const Napi::CallbackInfo& info);
  // Connections that the test drives itself.
  Napi::Value SendRequest(const Napi::CallbackInfo& info);  // (port, text, nowNs)
  Napi::Value DropSocket(const Napi::CallbackInfo& info);   // (port)
  Napi::Value StepSockets(const Napi::CallbackInfo& info);  // (nowNs) -> [{port, text}] or null
  // (rows): one for each node, with its time; fills in what World.observe reads.
  Napi::Value Observe(const Napi::CallbackInfo& info);
  Napi::Value Service(const Napi::CallbackInfo& info);  // (node) -> {frames, digest}
  // The guest: (node, ...)
  Napi::Value StartGuest(const Napi::CallbackInfo& info);     // (node, path, pages, seed)
  Napi::Value ReattachGuest(const Napi::CallbackInfo& info);  // (node, seed)
  Napi::Value StopGuest(const Napi::CallbackInfo& info);
  Napi::Value RunGuest(const Napi::CallbackInfo& info);  // (node, run)
  Napi::Value HangGuest(const Napi::CallbackInfo& info);
  Napi::Value AttachDisk(const Napi::CallbackInfo& info);      // (node, path, bytes, intents, term)
  Napi::Value SyncDisk(const Napi::CallbackInfo& info);        // (node)
  Napi::Value WriteUnflushed(const Napi::CallbackInfo& info);  // (node, slot, value)
  Napi::Value LoseUnflushed(const Napi::CallbackInfo& info);   // (node) -> writes lost
  Napi::Value ReadImage(const Napi::CallbackInfo& info);       // (path) -> as ReadSparseImage
  Napi::Value LogDirty(const Napi::CallbackInfo& info);
  Napi::Value TakeDirty(const Napi::CallbackInfo& info);  // (node) -> {pages, set}
  Napi::Value Entries(const Napi::CallbackInfo& info);  // (node, from, until) -> [{view, op, kind,
                                                        // checksum}] from its disk and memory
  // The checkpoint stream, as test/sim/native-simulation.ts describes them.
  Napi::Value GuestState(const Napi::CallbackInfo& info);
  Napi::Value CheckpointState(const Napi::CallbackInfo& info);
  Napi::Value SessionStamp(const Napi::CallbackInfo& info);
  Napi::Value CheckpointCounts(const Napi::CallbackInfo& info);
  Napi::Value RepairSteps(const Napi::CallbackInfo& info);
  Napi::Value LastAck(const Napi::CallbackInfo& info);
  Napi::Value WriteBurst(const Napi::CallbackInfo& info);
  // Gray faults: (node, faults), as test/sim/native-simulation.ts describes them.
  Napi::Value SetFaults(const Napi::CallbackInfo& info);
  Napi::Value LeakAcks(const Napi::CallbackInfo& info);  // a planted fault, on all nodes
  // The network: (from, to, ...)
  Napi::Value Pending(const Napi::CallbackInfo& info);
  Napi::Value Deliver(const Napi::CallbackInfo& info);  // (chance, tearChance, inFlight)
  Napi::Value Cut(const Napi::CallbackInfo& info);
  Napi::Value Break(const Napi::CallbackInfo& info);  // (from, to, known, keepStale)

  Node& At(const Napi::CallbackInfo& info, size_t argument = 0);
  void DeliverSome(PeerId from, PeerId to, double chance, double tear_chance, size_t in_flight);
  bool Chance(double chance) { return std::bernoulli_distribution(chance)(random_); }
  void RouteProbes(Node* from);
  static void MeetNeighbour(Node* node);
  void Flood(const std::vector<sim::Bytes>& frames);

  std::unique_ptr<SimClients> clients_;
  SimSockets sockets_;
  SimGuest::History history_;
  std::mt19937_64 random_;
  std::vector<std::byte> image_;  // reused by ReadImage
  SimNetwork network_{{.lazy_completions = true}};
  std::array<Node, kMaxMembers> nodes_;
  uint64_t disks_ = 0;  // seed of the disk that was made last, of those that replace others
  size_t members_ = 0;
};

}  // namespace falcon::addon
