#include "sim/native/simulation.h"

#include <optional>

#include "addon/commands.h"
#include "addon/convert.h"
#include "os/check.h"
#include "sim/native/failing_writes.h"

namespace falcon::addon {
namespace {

constexpr uint64_t kSimRingBytes = 512 << 10;
// Of one channel in one step.
constexpr int kDeliveriesMax = 8;
constexpr uint64_t kTornBytesMax = 200;
constexpr double kStaleChance = 0.2;

PeerId Peer(const Napi::CallbackInfo& info, size_t argument) {
  const uint32_t peer = info[argument].ToNumber().Uint32Value();
  FALCON_CHECK(peer < kMaxMembers);
  return static_cast<PeerId>(peer);
}

}  // namespace

Napi::Function Simulation::Define(Napi::Env env) {
  return DefineClass(env, "Simulation",
                     {InstanceMethod("start", &Simulation::Start),
                      InstanceMethod("kill", &Simulation::Kill),
                      InstanceMethod("loseDisk", &Simulation::LoseDisk),
                      InstanceMethod("snapshotLog", &Simulation::SnapshotLog),
                      InstanceMethod("restoreLog", &Simulation::RestoreLog),
                      InstanceMethod("poll", &Simulation::Poll),
                      InstanceMethod("events", &Simulation::Events),
                      InstanceMethod("command", &Simulation::Command),
                      InstanceMethod("connect", &Simulation::Connect),
                      InstanceMethod("descriptor", &Simulation::Descriptor),
                      InstanceMethod("tick", &Simulation::Tick),
                      InstanceMethod("progress", &Simulation::Progress),
                      InstanceMethod("counters", &Simulation::Counters),
                      InstanceMethod("mayRelease", &Simulation::MayRelease),
                      InstanceMethod("expectVm", &Simulation::ExpectVm),
                      InstanceMethod("inject", &Simulation::Inject),
                      InstanceMethod("outputs", &Simulation::Outputs),
                      InstanceMethod("openClients", &Simulation::OpenClients),
                      InstanceMethod("stepClients", &Simulation::StepClients),
                      InstanceMethod("operations", &Simulation::Operations),
                      InstanceMethod("sendRequest", &Simulation::SendRequest),
                      InstanceMethod("dropSocket", &Simulation::DropSocket),
                      InstanceMethod("stepSockets", &Simulation::StepSockets),
                      InstanceMethod("observe", &Simulation::Observe),
                      InstanceMethod("service", &Simulation::Service),
                      InstanceMethod("startGuest", &Simulation::StartGuest),
                      InstanceMethod("reattachGuest", &Simulation::ReattachGuest),
                      InstanceMethod("stopGuest", &Simulation::StopGuest),
                      InstanceMethod("runGuest", &Simulation::RunGuest),
                      InstanceMethod("hangGuest", &Simulation::HangGuest),
                      InstanceMethod("attachDisk", &Simulation::AttachDisk),
                      InstanceMethod("syncDisk", &Simulation::SyncDisk),
                      InstanceMethod("writeUnflushed", &Simulation::WriteUnflushed),
                      InstanceMethod("loseUnflushed", &Simulation::LoseUnflushed),
                      InstanceMethod("readImage", &Simulation::ReadImage),
                      InstanceMethod("logDirty", &Simulation::LogDirty),
                      InstanceMethod("takeDirty", &Simulation::TakeDirty),
                      InstanceMethod("guestState", &Simulation::GuestState),
                      InstanceMethod("checkpointState", &Simulation::CheckpointState),
                      InstanceMethod("sessionStamp", &Simulation::SessionStamp),
                      InstanceMethod("checkpointCounts", &Simulation::CheckpointCounts),
                      InstanceMethod("repairSteps", &Simulation::RepairSteps),
                      InstanceMethod("lastAck", &Simulation::LastAck),
                      InstanceMethod("writeBurst", &Simulation::WriteBurst),
                      InstanceMethod("entries", &Simulation::Entries),
                      InstanceMethod("setFaults", &Simulation::SetFaults),
                      InstanceMethod("leakAcks", &Simulation::LeakAcks),
                      InstanceMethod("pending", &Simulation::Pending),
                      InstanceMethod("deliver", &Simulation::Deliver),
                      InstanceMethod("cut", &Simulation::Cut),
                      InstanceMethod("break", &Simulation::Break)});
}

Simulation::Simulation(const Napi::CallbackInfo& info) : Napi::ObjectWrap<Simulation>(info) {
  members_ = info[0].ToNumber().Uint32Value();
  const uint64_t seed = info[1].ToNumber().Uint32Value();
  FALCON_CHECK(members_ >= 1 && members_ <= kMaxMembers);
  random_.seed(seed);
  disks_ = ~(seed * kMaxMembers);
  for (size_t i = 0; i < members_; ++i) {
    nodes_[i].storage = std::make_unique<SimStorage>(seed * kMaxMembers + i + 1);
    nodes_[i].wire.clock = &nodes_[i].clock;
  }
}

Simulation::Node& Simulation::At(const Napi::CallbackInfo& info, size_t argument) {
  const PeerId node = Peer(info, argument);
  FALCON_CHECK(node < members_);
  return nodes_[node];
}

Napi::Value Simulation::Start(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  FALCON_CHECK(node.plane == nullptr);
  const auto from = info[1].As<Napi::Object>();
  PlaneOptions options = ReadPlaneOptions(from);
  options.digest_threads = 0;
  options.reserve_inbox = false;
  options.trusts_input = from.Get("trustsInput").ToBoolean();
  options.drops_cut_input = from.Get("dropsCutInput").ToBoolean();
  options.ignores_backups_pages = from.Get("ignoresBackupsPages").ToBoolean();
  options.ignores_flushes = from.Get("ignoresFlushes").ToBoolean();
  if (!from.Get("keepsFlowRecord").ToBoolean()) node.flow_record.clear();
  node.flow_record.resize(FlowRecordBytes(options.flows));
  options.flow_record = node.flow_record;
  if (from.Get("keepsFlowRecord").ToBoolean()) options.left_state = node.left_state;
  node.left_state.clear();
  node.options = options;
  WalOptions wal;
  wal.directory = kWalDirectory;
  wal.force = options.force;
  wal.segment_bytes = static_cast<uint64_t>(Number(from, "segmentBytes"));
  wal.retain_bytes = static_cast<uint64_t>(Number(from, "retainBytes"));
  wal.batch_bytes = static_cast<size_t>(Number(from, "batchBytes"));
  wal.cluster = "sim";
  wal.node = options.self;
  node.recovered = {};
  if (Throw(info.Env(), OpenWal(*node.storage, wal, &node.recovered, &node.wal)))
    return info.Env().Null();
  node.fabric = network_.MakeFabric(options.self);
  if (Throw(info.Env(), node.fabric->AddRegion(0, DataPlane::RegionBytes(options))))
    return info.Env().Null();
  if (Flag(from, "vm")) {
    node.rings = std::make_unique<VmRings>();
    if (Throw(info.Env(), node.rings->Make(kSimRingBytes, 1, ReadStagingSize(from))))
      return info.Env().Null();
    node.guest.AttachService(node.rings.get(), from.Get("keepsFlowRecord").ToBoolean());
    node.tap.Attach(*node.rings, FALCON_RING_INGRESS, node.rings->to_falcond_fd());
  }
  node.plane = std::make_unique<DataPlane>(options, &node.clock, node.fabric.get(), node.wal.get(),
                                           node.recovered, node.rings.get(), &node.wire);
  if (node.rings != nullptr) node.plane->SetBuiltin(&node.guest.service());
  MeetNeighbour(&node);
  return RecoveredObject(info.Env(), node.recovered);
}

Napi::Value Simulation::Kill(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  FALCON_CHECK(node.plane != nullptr);
  if (info[4].ToBoolean().Value()) node.left_state = node.plane->LeaveGuest();
  network_.Crash(Peer(info, 0), info[2].ToBoolean().Value());
  node.plane.reset();
  node.wal.reset();
  node.fabric.reset();
  if (info[3].ToBoolean().Value()) {
    node.guest.Run(false);
    if (node.rings != nullptr && node.guest.IsOn(*node.rings))
      node.lost_rings = std::move(node.rings);
  } else {
    node.guest.Stop();
  }
  node.rings.reset();
  if (info[1].ToBoolean().Value()) {
    node.storage->LosePower();
  } else {
    node.storage->KillProcess();
  }
  return info.Env().Undefined();
}

// An empty host takes this one's place.
Napi::Value Simulation::LoseDisk(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  FALCON_CHECK(node.plane == nullptr);
  node.storage = std::make_unique<SimStorage>(++disks_);
  return info.Env().Undefined();
}

Napi::Value Simulation::Poll(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  if (node.plane == nullptr) return Napi::Number::New(info.Env(), 0);
  node.clock.now = static_cast<Nanoseconds>(info[1].ToNumber().DoubleValue());
  std::optional<sim::FailingWrites> failing;
  if (node.plane_writes_fail) failing.emplace();
  node.plane->PollOnce(node.clock.now);
  failing.reset();
  RouteProbes(&node);
  const size_t stamps = history_.taken.size();
  if (node.rings != nullptr && !node.hypervisor_hangs) node.guest.Poll(node.clock.now);
  const Op held = node.plane->stream().parts().port->held_op();
  if (held != 0 && history_.taken.size() > stamps) history_.of_sessions[held] = stamps + 1;
  if (info[2].As<Napi::Boolean>().Value()) node.wal->Step();
  return Napi::Number::New(info.Env(), static_cast<double>(node.plane->events().size()));
}

Napi::Value Simulation::Events(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  Napi::Array list = Napi::Array::New(info.Env());
  if (node.plane == nullptr) return list;
  uint32_t count = 0;
  for (const PlaneEvent& event : node.plane->events())
    list.Set(count++, EventObject(info.Env(), event));
  node.plane->events().clear();
  return list;
}

Napi::Value Simulation::Command(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  const addon::Command command = ReadCommand(info[1], info[2]);
  if (command != nullptr && node.plane != nullptr) command(*node.plane);
  return Napi::Boolean::New(info.Env(), true);
}

Napi::Value Simulation::Connect(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  if (node.plane == nullptr) return info.Env().Undefined();
  uint64_t connection = 0;
  const auto id = BytesOf(info[2]);
  FALCON_CHECK(id.size() == sizeof connection);
  std::memcpy(&connection, id.data(), sizeof connection);
  const auto raw = BytesOf(info[3]);
  const std::string_view descriptor(reinterpret_cast<const char*>(raw.data()), raw.size());
  Throw(info.Env(), node.plane->Connect(Peer(info, 1), connection, descriptor));
  return info.Env().Undefined();
}

Napi::Value Simulation::Descriptor(const Napi::CallbackInfo& info) {
  const std::string descriptor = At(info).fabric->Descriptor();
  return Napi::Buffer<char>::Copy(info.Env(), descriptor.data(), descriptor.size());
}

Napi::Value Simulation::Tick(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  if (node.plane != nullptr)
    node.plane->Tick(static_cast<Nanoseconds>(info[1].ToNumber().DoubleValue()));
  return info.Env().Undefined();
}

Napi::Value Simulation::Progress(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  PlaneSnapshot snapshot;
  if (node.plane != nullptr) node.plane->FillSnapshot(&snapshot);
  FillProgress(snapshot, NumbersOf(info[1]));
  return info.Env().Undefined();
}

Napi::Value Simulation::Counters(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  PlaneSnapshot snapshot;
  if (node.plane != nullptr) node.plane->FillSnapshot(&snapshot);
  return CountersObject(info.Env(), snapshot);
}

Napi::Value Simulation::MayRelease(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  if (node.plane == nullptr) return Napi::Boolean::New(info.Env(), false);
  node.clock.now = static_cast<Nanoseconds>(info[1].ToNumber().DoubleValue());
  return Napi::Boolean::New(info.Env(), node.plane->MayRelease());
}

Napi::Value Simulation::ExpectVm(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  if (node.plane == nullptr || node.rings == nullptr) return info.Env().Undefined();
  node.rings->Reset();
  node.plane->AttachRings();
  node.guest.AttachService(node.rings.get(), info[1].ToBoolean());
  node.tap.Attach(*node.rings, FALCON_RING_INGRESS, node.rings->to_falcond_fd());
  return info.Env().Undefined();
}

Napi::Value Simulation::Inject(const Napi::CallbackInfo& info) {
  return Napi::Boolean::New(info.Env(), At(info).Receive(BytesOf(info[1])));
}

Napi::Value Simulation::Outputs(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  Napi::Array list = Napi::Array::New(info.Env(), node.wire.outputs.size());
  uint32_t count = 0;
  for (const auto& output : node.wire.outputs) {
    Napi::Object object = Napi::Object::New(info.Env());
    object.Set("atNs", static_cast<double>(output.at));
    object.Set("frame", Napi::Buffer<uint8_t>::Copy(
                            info.Env(), reinterpret_cast<const uint8_t*>(output.frame.data()),
                            output.frame.size()));
    list.Set(count++, object);
  }
  node.wire.outputs.clear();
  return list;
}

Napi::Value Simulation::OpenClients(const Napi::CallbackInfo& info) {
  clients_ = std::make_unique<SimClients>(
      info[1].ToNumber().Uint32Value(), info[0].ToNumber().Uint32Value(),
      static_cast<Nanoseconds>(info[2].ToNumber().DoubleValue()), info[3].ToBoolean().Value());
  if (info[4].ToBoolean().Value())
    clients_->AddEchoClients(static_cast<Nanoseconds>(info[2].ToNumber().DoubleValue()));
  return info.Env().Undefined();
}

// What gates have let out reaches the clients, and what they say, all taps.
Napi::Value Simulation::StepClients(const Napi::CallbackInfo& info) {
  FALCON_CHECK(clients_ != nullptr);
  const auto now = static_cast<Nanoseconds>(info[0].ToNumber().DoubleValue());
  for (Node& node : nodes_) {
    std::erase_if(node.wire.outputs, [this, now](const auto& output) {
      const bool ours = ParseFrame(output.frame).kind == PacketKind::kTcp;
      if (ours) clients_->Hear(output.frame, now);
      return ours;
    });
  }
  clients_->Step(now, info[1].ToBoolean().Value());
  Flood(clients_->arrived());
  const auto texts = [&info](const std::vector<std::string>& from) {
    Napi::Array list = Napi::Array::New(info.Env(), from.size());
    for (uint32_t i = 0; i < from.size(); ++i) list.Set(i, from[i]);
    return list;
  };
  Napi::Object known = Napi::Object::New(info.Env());
  known.Set("waiting", texts(clients_->Waiting(now)));
  known.Set("troubles", texts(clients_->troubles()));
  known.Set("transferred", static_cast<double>(clients_->transferred()));
  known.Set("echoed", static_cast<double>(clients_->echoed()));
  known.Set("forwarded", static_cast<double>(clients_->forwarded()));
  known.Set("echoArrived", static_cast<double>(clients_->EchoArrived()));
  known.Set("connections", static_cast<double>(clients_->connections()));
  return known;
}

Napi::Value Simulation::Operations(const Napi::CallbackInfo& info) {
  FALCON_CHECK(clients_ != nullptr);
  Napi::Array list = Napi::Array::New(info.Env());
  uint32_t count = 0;
  for (const SimClients::Operation& one : clients_->history()) {
    Napi::Object object = Napi::Object::New(info.Env());
    object.Set("key", one.key);
    object.Set("value", one.value);
    object.Set("write", one.write);
    object.Set("startNs", static_cast<double>(one.start));
    object.Set("endNs", static_cast<double>(one.end));
    list.Set(count++, object);
  }
  return list;
}

void Simulation::Flood(const std::vector<sim::Bytes>& frames) {
  for (const sim::Bytes& frame : frames) {
    for (Node& node : nodes_) node.Receive(frame);
  }
}

Napi::Value Simulation::SendRequest(const Napi::CallbackInfo& info) {
  sockets_.Send(static_cast<uint16_t>(info[0].ToNumber().Uint32Value()),
                info[1].As<Napi::String>().Utf8Value(),
                static_cast<Nanoseconds>(info[2].ToNumber().DoubleValue()));
  return info.Env().Undefined();
}

Napi::Value Simulation::DropSocket(const Napi::CallbackInfo& info) {
  sockets_.Drop(static_cast<uint16_t>(info[0].ToNumber().Uint32Value()));
  return info.Env().Undefined();
}

Napi::Value Simulation::StepSockets(const Napi::CallbackInfo& info) {
  const auto now = static_cast<Nanoseconds>(info[0].ToNumber().DoubleValue());
  for (Node& node : nodes_) {
    std::erase_if(node.wire.outputs, [this, now](const auto& output) {
      const bool ours = ParseFrame(output.frame).kind == PacketKind::kTcp;
      if (ours) sockets_.Receive(output.frame, now);
      return ours;
    });
  }
  const std::vector<SimSockets::Reply> replies = sockets_.Step(now);
  Flood(sockets_.TakeSent());
  if (replies.empty()) return info.Env().Null();
  Napi::Array list = Napi::Array::New(info.Env(), replies.size());
  for (uint32_t i = 0; i < replies.size(); ++i) {
    Napi::Object object = Napi::Object::New(info.Env());
    object.Set("port", replies[i].port);
    object.Set("text", replies[i].text);
    list.Set(i, object);
  }
  return list;
}

Napi::Value Simulation::Service(const Napi::CallbackInfo& info) {
  const Node& node = At(info);
  Napi::Object object = Napi::Object::New(info.Env());
  object.Set("frames", static_cast<double>(node.guest.service().frames()));
  object.Set("digest", static_cast<double>(node.guest.service().digest()));
  return object;
}

Napi::Value Simulation::StartGuest(const Napi::CallbackInfo& info) {
  const std::string path = info[1].As<Napi::String>().Utf8Value();
  const uint32_t pages = info[2].ToNumber().Uint32Value();
  const uint32_t seed = info[3].ToNumber().Uint32Value();
  Node& node = At(info);
  Throw(info.Env(), node.guest.Start(path, pages, seed, node.rings.get(), &history_));
  return info.Env().Undefined();
}

Napi::Value Simulation::ReattachGuest(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  node.guest.Reattach(node.rings.get(), info[1].ToNumber().Uint32Value());
  return info.Env().Undefined();
}

Napi::Value Simulation::StopGuest(const Napi::CallbackInfo& info) {
  At(info).guest.Stop();
  return info.Env().Undefined();
}

Napi::Value Simulation::RunGuest(const Napi::CallbackInfo& info) {
  At(info).guest.Run(info[1].ToBoolean().Value());
  return info.Env().Undefined();
}

Napi::Value Simulation::HangGuest(const Napi::CallbackInfo& info) {
  At(info).guest.service().Hang(info[1].ToBoolean().Value());
  return info.Env().Undefined();
}

Napi::Value Simulation::LogDirty(const Napi::CallbackInfo& info) {
  At(info).guest.LogDirty(info[1].ToBoolean().Value());
  return info.Env().Undefined();
}

Napi::Value Simulation::TakeDirty(const Napi::CallbackInfo& info) {
  const PageSet dirty = At(info).guest.TakeDirty();
  std::vector<std::byte> runs;
  dirty.AppendTo(&runs, SetFormat::kRuns);
  Napi::Object object = Napi::Object::New(info.Env());
  object.Set("pages", static_cast<double>(dirty.Count()));
  object.Set("set", Napi::Buffer<std::byte>::Copy(info.Env(), runs.data(), runs.size()));
  return object;
}

Napi::Value Simulation::Entries(const Napi::CallbackInfo& info) {
  Node& node = At(info);
  Napi::Array list = Napi::Array::New(info.Env());
  if (node.plane == nullptr) return list;
  const auto from = static_cast<Op>(info[1].ToNumber().DoubleValue());
  const auto until = static_cast<Op>(info[2].ToNumber().DoubleValue());
  uint32_t count = 0;
  std::vector<std::byte> buffer;
  for (Op op = from; op < until; ++op) {
    buffer.clear();
    std::span<const std::byte> entry = node.plane->EntryInMemory(op);
    if (entry.empty()) {
      if (!node.wal->Read(op, op + 1, 0, &buffer).ok() || buffer.empty()) break;
      entry = buffer;
    }
    const EntryHeader header = ReadEntryHeader(entry);
    Napi::Object object = Napi::Object::New(info.Env());
    object.Set("view", static_cast<double>(header.view));
    object.Set("op", static_cast<double>(header.op));
    object.Set("kind", static_cast<double>(header.kind));
    object.Set("checksum", static_cast<double>(header.checksum));
    const auto payload = entry.subspan(kEntryHeaderBytes, header.payload_length);
    object.Set("payload",
               Napi::Buffer<std::byte>::Copy(info.Env(), payload.data(), payload.size()));
    list.Set(count++, object);
  }
  return list;
}

Napi::Value Simulation::Pending(const Napi::CallbackInfo& info) {
  return Napi::Number::New(info.Env(),
                           static_cast<double>(network_.Pending(Peer(info, 0), Peer(info, 1))));
}

Napi::Value Simulation::Deliver(const Napi::CallbackInfo& info) {
  const double chance = info[0].As<Napi::Number>().DoubleValue();
  const double tear_chance = info[1].As<Napi::Number>().DoubleValue();
  const uint32_t* in_flight = info.Length() > 2 ? info[2].As<Napi::Uint32Array>().Data() : nullptr;
  for (size_t from = 0; from < members_; ++from) {
    for (size_t to = 0; to < members_; ++to) {
      if (from == to) continue;
      DeliverSome(static_cast<PeerId>(from), static_cast<PeerId>(to), chance, tear_chance,
                  in_flight == nullptr ? 0 : in_flight[from * members_ + to]);
    }
  }
  return info.Env().Undefined();
}

void Simulation::DeliverSome(PeerId from, PeerId to, double chance, double tear_chance,
                             size_t in_flight) {
  for (int n = 0; n < kDeliveriesMax && network_.Pending(from, to) > in_flight && Chance(chance);
       ++n) {
    const bool done =
        Chance(tear_chance)
            ? network_.DeliverPart(from, to, 1 + random_() % kTornBytesMax, Tear::kBytes) > 0
            : network_.DeliverNext(from, to);
    if (!done) break;
  }
  if (network_.StalePending(from, to) > 0 && Chance(kStaleChance)) network_.DeliverStale(from, to);
}

Napi::Value Simulation::Cut(const Napi::CallbackInfo& info) {
  network_.Cut(Peer(info, 0), Peer(info, 1), info[2].ToBoolean().Value());
  return info.Env().Undefined();
}

Napi::Value Simulation::Break(const Napi::CallbackInfo& info) {
  const PeerId from = Peer(info, 0), to = Peer(info, 1);
  if (info[3].ToBoolean().Value()) network_.KeepStale(from, to);
  if (info[2].ToBoolean().Value()) {
    network_.Break(from, to);
  } else {
    network_.DropAll(from, to);
  }
  return info.Env().Undefined();
}

}  // namespace falcon::addon
