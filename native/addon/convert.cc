#include "addon/convert.h"

#include <arpa/inet.h>

#include <algorithm>
#include <cstring>
#include <iterator>

namespace falcon::addon {
namespace {

Napi::Value Bytes(Napi::Env env, const std::vector<std::byte>& bytes) {
  return Napi::Buffer<uint8_t>::Copy(env, reinterpret_cast<const uint8_t*>(bytes.data()),
                                     bytes.size());
}

Napi::Array TableArray(Napi::Env env, const std::vector<ViewTableRow>& table) {
  Napi::Array rows = Napi::Array::New(env, table.size());
  for (uint32_t i = 0; i < table.size(); ++i) {
    Napi::Object row = Napi::Object::New(env);
    row.Set("view", static_cast<double>(table[i].view));
    row.Set("firstOp", static_cast<double>(table[i].first_op));
    rows.Set(i, row);
  }
  return rows;
}

constexpr const char* kEventNames[] = {"promised",
                                       "following",
                                       "leading",
                                       "mail",
                                       "control",
                                       "caught-up",
                                       "gate-opened",
                                       "input-held",
                                       "surrendered",
                                       "stream-broken",
                                       "feed-lost",
                                       "failed",
                                       "check-due",
                                       "verdicts",
                                       "output-waits",
                                       "overdue",
                                       "transfer-opened",
                                       "transfer-round",
                                       "transfer-captured",
                                       "transfer-held",
                                       "transfer-sent",
                                       "transfer-progress",
                                       "transfer-arrived",
                                       "transfer-applied",
                                       "transfer-outrun",
                                       "transfer-installed",
                                       "transfer-failed",
                                       "transfer-taken",
                                       "transfer-verified",
                                       "epoch-wrote",
                                       "epoch-anchor",
                                       "epoch-feed-ended",
                                       "epoch-continued",
                                       "storage-error",
                                       "epoch-settled",
                                       "epoch-devices-changed",
                                       "epoch-covers",
                                       "repair-asked",
                                       "repair-over",
                                       "repair-failed",
                                       "urgent"};

template <typename T>
void Put(Napi::Object& into, const char* key, T value) {
  into.Set(key, static_cast<double>(value));
}

Napi::Object FlowObject(Napi::Env env, const FlowCounters& f) {
  Napi::Object o = Napi::Object::New(env);
  Put(o, "framesAdmitted", f.frames_admitted);
  Put(o, "framesRefused", f.frames_refused);
  Put(o, "framesDelivered", f.frames_delivered);
  Put(o, "framesToGuest", f.frames_to_guest);
  Put(o, "framesFromGuest", f.frames_from_guest);
  Put(o, "framesToWire", f.frames_to_wire);
  Put(o, "reoffered", f.reoffered);
  Put(o, "localAcks", f.local_acks);
  Put(o, "clampedAcks", f.clamped_acks);
  Put(o, "held", f.held);
  Put(o, "neighbourAnswers", f.neighbour_answers);
  Put(o, "retainedResent", f.retained_resent);
  Put(o, "retainDropped", f.retain_dropped);
  Put(o, "flows", f.flows);
  Put(o, "halfOpen", f.half_open);
  Put(o, "flowsOpened", f.flows_opened);
  Put(o, "flowsClosed", f.flows_closed);
  Put(o, "evictedHalfOpen", f.evicted_half_open);
  Put(o, "passed", f.passed);
  Put(o, "stations", f.stations);
  Put(o, "stationsEvicted", f.stations_evicted);
  Put(o, "refusedFull", f.refused_full);
  Put(o, "maxFlows", f.max_flows);
  Put(o, "maxHalfOpen", f.max_half_open);
  Put(o, "evictedIdle", f.evicted_idle);
  Put(o, "evictedCrowd", f.evicted_crowd);
  Put(o, "forged", f.forged);
  Put(o, "cookiesSent", f.cookies_sent);
  Put(o, "cookiesTaken", f.cookies_taken);
  Put(o, "endsProposed", f.ends_proposed);
  Put(o, "fragments", f.fragments);
  Put(o, "reassembled", f.reassembled);
  Put(o, "fragmentsLost", f.fragments_lost);
  Put(o, "errorsTranslated", f.errors_translated);
  Put(o, "diverged", f.diverged);
  Put(o, "malformed", f.malformed);
  Put(o, "droppedToGuest", f.dropped_to_guest);
  Put(o, "retainedBytes", f.retained_bytes);
  Put(o, "heldBytes", f.held_bytes);
  Put(o, "outputGaps", f.output_gaps);
  Put(o, "answersAwaited", f.answers_awaited);
  Put(o, "answersShorter", f.answers_shorter);
  Put(o, "answersMissed", f.answers_missed);
  return o;
}

// [{port, start: Uint8Array, bytes}]
std::vector<OutputMask> ReadMasks(const Napi::Value& value) {
  std::vector<OutputMask> masks;
  if (!value.IsArray()) return masks;
  const auto list = value.As<Napi::Array>();
  for (uint32_t i = 0; i < list.Length(); ++i) {
    const auto one = list.Get(i).As<Napi::Object>();
    const auto start = BytesOf(one.Get("start"));
    masks.push_back({static_cast<uint16_t>(Number(one, "port")),
                     {start.begin(), start.end()},
                     static_cast<uint32_t>(Number(one, "bytes"))});
  }
  return masks;
}

// Four bytes in network order; 0: none.
uint32_t ReadIpv4(const Napi::Value& value) {
  const auto bytes = BytesOf(value);
  uint32_t address = 0;
  if (bytes.size() == sizeof address) std::memcpy(&address, bytes.data(), sizeof address);
  return address;
}

LanProbeOptions ReadLanProbe(const Napi::Object& from) {
  LanProbeOptions o;
  o.cluster_id = static_cast<uint32_t>(Number(from, "clusterId"));
  o.interval = static_cast<Nanoseconds>(Number(from, "intervalNs"));
  const auto addresses = from.Get("hostAddresses").As<Napi::Array>();
  for (uint32_t i = 0; i < addresses.Length(); ++i)
    o.host_addresses.push_back(ReadIpv4(addresses.Get(i)));
  return o;
}

// IPv4 and IPv6 addresses as text; the configuration has checked them.
std::vector<Address> ReadAddresses(const Napi::Value& value) {
  std::vector<Address> addresses;
  if (!value.IsArray()) return addresses;
  const auto list = value.As<Napi::Array>();
  for (uint32_t i = 0; i < list.Length(); ++i) {
    const std::string text = list.Get(i).ToString().Utf8Value();
    std::array<std::byte, 4> four;
    Address address{};
    if (inet_pton(AF_INET, text.c_str(), four.data()) == 1) {
      addresses.push_back(Ipv4Address(four.data()));
    } else if (inet_pton(AF_INET6, text.c_str(), address.data()) == 1) {
      addresses.push_back(address);
    }
  }
  return addresses;
}

}  // namespace

double Number(const Napi::Object& from, const char* key) {
  return from.Get(key).ToNumber().DoubleValue();
}
bool Flag(const Napi::Object& from, const char* key) { return from.Get(key).ToBoolean().Value(); }

std::string Text(const Napi::Object& from, const char* key) {
  const Napi::Value value = from.Get(key);
  return value.IsString() ? value.As<Napi::String>().Utf8Value() : std::string();
}

bool Throw(Napi::Env env, const Status& status) {
  if (status.ok()) return false;
  Napi::Error error = Napi::Error::New(env, status.detail());
  error.Value().Set("code", Napi::String::New(env, status.code()));
  error.ThrowAsJavaScriptException();
  return true;
}

StagingSize ReadStagingSize(const Napi::Object& from) {
  return {static_cast<size_t>(Number(from, "stagedPages")),
          static_cast<size_t>(Number(from, "overshootPages"))};
}

PlaneOptions ReadPlaneOptions(const Napi::Object& from) {
  PlaneOptions o;
  o.self = static_cast<PeerId>(Number(from, "self"));
  o.promised_view = static_cast<View>(Number(from, "promisedView"));
  o.members = static_cast<size_t>(Number(from, "members"));
  if (from.Has("spareMembers")) o.spare_members = static_cast<size_t>(Number(from, "spareMembers"));
  o.force = Flag(from, "force");
  o.log_bytes = static_cast<size_t>(Number(from, "logBytes"));
  o.log_entries = static_cast<size_t>(Number(from, "logEntries"));
  o.ring_bytes = static_cast<size_t>(Number(from, "ringBytes"));
  o.inflight_entries = static_cast<size_t>(Number(from, "inflightEntries"));
  o.gate.heartbeat_interval = static_cast<Nanoseconds>(Number(from, "heartbeatNs"));
  if (from.Has("releaseNs"))
    o.release_interval = static_cast<Nanoseconds>(Number(from, "releaseNs"));
  o.gate.lease = static_cast<Nanoseconds>(Number(from, "leaseNs"));
  o.gate.decider_stall = static_cast<Nanoseconds>(Number(from, "deciderStallNs"));
  if (from.Has("streamRingBytes"))
    o.stream_ring_bytes = static_cast<size_t>(Number(from, "streamRingBytes"));
  for (const auto& [key, time] : {std::pair{"streamLateNs", &o.stream_late},
                                  {"resyncAfterNs", &o.resync_after},
                                  {"repairAfterNs", &o.repair_after},
                                  {"streamStuckNs", &o.stream_stuck},
                                  {"streamAnchorNs", &o.stream_anchor}}) {
    if (from.Has(key)) *time = static_cast<Nanoseconds>(Number(from, key));
  }
  if (from.Has("lanProbe")) o.lan_probe = ReadLanProbe(from.Get("lanProbe").As<Napi::Object>());
  o.keep_unproposed = Flag(from, "keepUnproposed");
  o.bypasses_log = from.Has("bypassesLog") && Flag(from, "bypassesLog");
  o.flows.hash_seed = static_cast<uint64_t>(Number(from, "hashSeed"));
  o.pool.hash_seed = o.flows.hash_seed;
  o.flows.synchronised = o.flows.compared = Flag(from, "synchronised");
  if (from.Has("release")) o.release = static_cast<ReleaseMode>(Number(from, "release"));
  if (from.Has("releaseOfPorts")) {
    const auto ports = from.Get("releaseOfPorts").As<Napi::Array>();
    const auto at = [&](uint32_t i) { return ports.Get(i).ToNumber().Uint32Value(); };
    for (uint32_t i = 0; i + 1 < ports.Length(); i += 2)
      o.release_of_ports.emplace_back(static_cast<uint16_t>(at(i)),
                                      static_cast<ReleaseMode>(at(i + 1)));
  }
  for (const auto& [port, release] : o.release_of_ports) {
    if (release == ReleaseMode::kImmediate) o.flows.immediate_ports.push_back(port);
  }
  o.flows.passes_all = from.Has("passesAll") && Flag(from, "passesAll");
  if (from.Has("mtu"))
    o.flows.mtu = std::max(o.flows.mtu, static_cast<size_t>(Number(from, "mtu")));
  o.flows.lan_floods = o.keep_unproposed;
  if (from.Has("watchedPort"))
    o.flows.watched_port = static_cast<uint16_t>(Number(from, "watchedPort"));
  if (from.Has("flowsMax")) {
    o.flows.max_flows = static_cast<size_t>(Number(from, "flowsMax"));
    o.flows.max_half_open = o.flows.max_flows / 4;
  }
  OutputOptions& output = o.flows.output;
  output.queue_bytes = static_cast<size_t>(Number(from, "outputQueueBytes"));
  output.compare_every = static_cast<uint32_t>(Number(from, "outputCompareEvery"));
  output.check_after = static_cast<Nanoseconds>(Number(from, "outputCheckNs"));
  output.wait = static_cast<Nanoseconds>(Number(from, "outputWaitNs"));
  output.masks = ReadMasks(from.Get("outputMasks"));
  const auto mac = BytesOf(from.Get("vmMac"));
  if (mac.size() == sizeof o.flows.vm_mac) std::memcpy(o.flows.vm_mac, mac.data(), mac.size());
  if (from.Has("vmAddresses")) o.flows.vm_addresses = ReadAddresses(from.Get("vmAddresses"));
  o.announced[0] = ReadIpv4(from.Get("vmAddress"));
  if (from.Has("moreCards")) {
    const auto cards = from.Get("moreCards").As<Napi::Array>();
    for (uint32_t i = 0; i < cards.Length(); ++i) {
      const auto card = cards.Get(i).As<Napi::Object>();
      const auto bytes = BytesOf(card.Get("mac"));
      Mac own{};
      std::memcpy(own.data(), bytes.data(), std::min(own.size(), bytes.size()));
      o.flows.more_macs.push_back(own);
      o.announced.push_back(ReadIpv4(card.Get("address")));
      if (o.announced.back() == 0) o.flows.any_address.push_back(i + 1);
    }
  }
  o.flows.own_addresses = o.flows.vm_addresses;
  for (const uint32_t& address : o.announced) {
    if (address != 0)
      o.flows.own_addresses.push_back(Ipv4Address(std::as_bytes(std::span(&address, 1)).data()));
  }
  return o;
}

VerbsOptions ReadVerbsOptions(const Napi::Value& value) {
  VerbsOptions o;
  if (!value.IsObject()) return o;
  const auto from = value.As<Napi::Object>();
  o.device = Text(from, "device");
  o.port = static_cast<uint8_t>(Number(from, "port"));
  o.gid_index = static_cast<int>(Number(from, "gidIndex"));
  o.address = Text(from, "address");
  o.waits_for_device = Flag(from, "waitsForDevice");
  o.traffic_class = static_cast<uint8_t>(Number(from, "trafficClass"));
  o.service_level = static_cast<uint8_t>(Number(from, "serviceLevel"));
  o.pkey = static_cast<uint16_t>(Number(from, "pkey"));
  o.timeout = static_cast<uint8_t>(Number(from, "timeout"));
  o.retry = static_cast<uint8_t>(Number(from, "retry"));
  o.rnr_retry = static_cast<uint8_t>(Number(from, "rnrRetry"));
  o.min_rnr_timer = static_cast<uint8_t>(Number(from, "minRnrTimer"));
  o.send_queue = static_cast<uint32_t>(Number(from, "sendQueue"));
  o.inline_bytes = static_cast<uint32_t>(Number(from, "inlineBytes"));
  return o;
}

Napi::Object LinkObject(Napi::Env env, const VerbsLink& link) {
  Napi::Object o = Napi::Object::New(env);
  o.Set("device", link.device);
  o.Set("gid", link.gid);
  o.Set("linkLayer", link.link_layer);
  o.Set("down", link.down);
  Put(o, "port", link.port);
  Put(o, "gidIndex", link.gid_index);
  Put(o, "mtuBytes", link.mtu_bytes);
  Put(o, "inlineBytes", link.inline_bytes);
  return o;
}

std::span<const std::byte> BytesOf(const Napi::Value& value) {
  if (!value.IsTypedArray()) return {};
  const auto array = value.As<Napi::Uint8Array>();
  return {reinterpret_cast<const std::byte*>(array.Data()), array.ByteLength()};
}

std::span<double> NumbersOf(const Napi::Value& value) {
  auto array = value.As<Napi::Float64Array>();
  return {array.Data(), array.ElementLength()};
}

Napi::Object EventObject(Napi::Env env, const PlaneEvent& event) {
  Napi::Object o = Napi::Object::New(env);
  o.Set("type", kEventNames[static_cast<size_t>(event.kind)]);
  Put(o, "peer", event.peer);
  Put(o, "view", event.view);
  Put(o, "op", event.op);
  Put(o, "atNs", event.at);
  switch (event.kind) {
    case PlaneEvent::Kind::kPromised:
      Put(o, "lastView", event.last_view);
      Put(o, "commitOp", event.commit_op);
      Put(o, "stretch", event.numbers[0]);
      o.Set("table", TableArray(env, event.table));
      break;
    case PlaneEvent::Kind::kControl:
      Put(o, "entryKind", event.entry_kind);
      o.Set("bytes", Bytes(env, event.bytes));
      break;
    case PlaneEvent::Kind::kMail:
    case PlaneEvent::Kind::kStreamBroken:
    case PlaneEvent::Kind::kFeedLost:
    case PlaneEvent::Kind::kFailed:
    case PlaneEvent::Kind::kTransferOpened:
      Put(o, "beside", event.numbers[0]);
      o.Set("bytes", Bytes(env, event.bytes));
      break;
    case PlaneEvent::Kind::kTransferFailed:
    case PlaneEvent::Kind::kTransferVerified:
    case PlaneEvent::Kind::kCheckDue:
    case PlaneEvent::Kind::kEpochWrote:
    case PlaneEvent::Kind::kEpochFeedEnded:
    case PlaneEvent::Kind::kStorageError:
    case PlaneEvent::Kind::kEpochSettled:
    case PlaneEvent::Kind::kRepairFailed:
    case PlaneEvent::Kind::kUrgent:
    case PlaneEvent::Kind::kVerdicts:
      o.Set("bytes", Bytes(env, event.bytes));
      break;
    case PlaneEvent::Kind::kTransferRound:
      o.Set("pending", static_cast<double>(event.pending_pages));
      [[fallthrough]];
    case PlaneEvent::Kind::kTransferProgress:
    case PlaneEvent::Kind::kEpochAnchor:
    case PlaneEvent::Kind::kTransferHeld:
    case PlaneEvent::Kind::kTransferCaptured:
    case PlaneEvent::Kind::kTransferArrived: {
      Napi::Array numbers = Napi::Array::New(env, event.numbers.size());
      for (uint32_t i = 0; i < event.numbers.size(); ++i)
        numbers.Set(i, static_cast<double>(event.numbers[i]));
      o.Set("numbers", numbers);
      break;
    }
    default:
      break;
  }
  return o;
}

Napi::Object CountersObject(Napi::Env env, const PlaneSnapshot& s) {
  Napi::Object o = Napi::Object::New(env);
  Put(o, "poolFrames", s.pool_frames);
  Put(o, "framesHeard", s.frames_heard);
  Put(o, "datagramsDropped", s.datagrams_dropped);
  Put(o, "lateGuests", s.late_guests);
  Napi::Object held = Napi::Object::New(env);
  Put(held, "bytes", s.held_bytes);
  Put(held, "dropped", s.held_dropped);
  Put(held, "p50Us", HeldOutput::WaitedAtMost(s.held_waits, 0.5));
  Put(held, "p99Us", HeldOutput::WaitedAtMost(s.held_waits, 0.99));
  o.Set("held", held);
  Napi::Object repairs = Napi::Object::New(env);
  Put(repairs, "count", s.repairs.count);
  Put(repairs, "pages", s.repairs.pages);
  Put(repairs, "equal", s.repairs.equal);
  Put(repairs, "bytes", s.repairs.bytes);
  Put(repairs, "reportingNs", s.repairs.reporting);
  Put(repairs, "capturingNs", s.repairs.capturing);
  Put(repairs, "sendingNs", s.repairs.sending);
  o.Set("repairs", repairs);
  o.Set("flows", FlowObject(env, s.flows));
  Napi::Object fabric = Napi::Object::New(env);
  Put(fabric, "writes", s.fabric.writes);
  Put(fabric, "writtenBytes", s.fabric.written_bytes);
  Put(fabric, "reads", s.fabric.reads);
  Put(fabric, "wakesSent", s.fabric.wakes_sent);
  Put(fabric, "wakesReceived", s.fabric.wakes_received);
  Put(fabric, "errors", s.fabric.errors);
  Put(fabric, "posted", s.verbs.posted);
  Put(fabric, "signaled", s.verbs.signaled);
  Put(fabric, "inlined", s.verbs.inlined);
  Put(fabric, "staged", s.verbs.staged);
  Put(fabric, "probes", s.verbs.probes);
  o.Set("fabric", fabric);
  Napi::Object wal = Napi::Object::New(env);
  Put(wal, "batches", s.wal.batches);
  Put(wal, "entries", s.wal.entries);
  Put(wal, "bytes", s.wal.bytes);
  Put(wal, "forces", s.wal.forces);
  Put(wal, "segments", s.wal.segments);
  Put(wal, "diskBytes", s.wal.disk_bytes);
  o.Set("wal", wal);
  Put(o, "serviceFrames", s.service_frames);
  Put(o, "serviceDigest", s.service_digest);
  Put(o, "entriesProposed", s.entries_proposed);
  Put(o, "framesIn", s.frames_in);
  Put(o, "framesOut", s.frames_out);
  Put(o, "framesGated", s.frames_gated);
  Put(o, "wireErrors", s.wire_errors);
  Put(o, "polls", s.polls);
  Put(o, "busyPolls", s.busy_polls);
  Put(o, "sleptNs", s.slept);
  Put(o, "stallMaxNs", s.stall_max);
  Put(o, "stalls", s.stalls);
  Put(o, "doorbells", s.doorbells);
  Put(o, "recordsPosted", s.records_posted);
  Put(o, "mailDropped", s.mail_dropped);
  Put(o, "poolProposed", s.pool_proposed);
  return o;
}

Napi::Array OutputsArray(Napi::Env env, const PlaneSnapshot& s) {
  constexpr char kDigits[] = "0123456789abcdef";
  Napi::Array list = Napi::Array::New(env, s.outputs.size());
  for (uint32_t i = 0; i < s.outputs.size(); ++i) {
    const OutputApplication& a = s.outputs[i];
    Napi::Object o = Napi::Object::New(env);
    Put(o, "port", a.port);
    Put(o, "flowsEnded", a.flows_ended);
    Put(o, "flowsCut", a.flows_cut);
    Put(o, "bytes", a.bytes);
    Put(o, "datagrams", a.datagrams);
    Put(o, "datagramBytes", a.datagram_bytes);
    Put(o, "agreed", a.agreed);
    Put(o, "late", a.late);
    Put(o, "diverged", a.diverged);
    Put(o, "skipped", a.skipped);
    Put(o, "unchecked", a.unchecked);
    std::string summary;
    for (const uint8_t byte : a.summary) {
      summary += kDigits[byte >> 4];
      summary += kDigits[byte & 15];
    }
    o.Set("summary", summary);
    list.Set(i, o);
  }
  return list;
}

Napi::Object LoadObject(Napi::Env env, const LoadResult& load) {
  Napi::Object o = Napi::Object::New(env);
  Put(o, "number", load.number);
  o.Set("done", load.done);
  o.Set("leadershipLost", load.leadership_lost);
  Put(o, "entries", load.entries);
  Put(o, "elapsedNs", load.elapsed);
  Put(o, "p50Ns", load.p50);
  Put(o, "p90Ns", load.p90);
  Put(o, "p99Ns", load.p99);
  Put(o, "p999Ns", load.p999);
  Put(o, "maxNs", load.max);
  return o;
}

Napi::Object RecoveredObject(Napi::Env env, const RecoveredLog& r) {
  Napi::Object o = Napi::Object::New(env);
  Put(o, "firstOp", r.first_op);
  Put(o, "baseView", r.base.view);
  Put(o, "baseChecksum", r.base.checksum);
  Put(o, "lastOp", r.last_op);
  Put(o, "lastView", r.last_view);
  o.Set("table", TableArray(env, r.view_table));
  Napi::Array entries = Napi::Array::New(env);
  for (const RecoveredEntry& entry : r.set_entries) {
    Napi::Object one = Napi::Object::New(env);
    Put(one, "op", entry.op);
    Put(one, "kind", entry.kind);
    one.Set("payload", Bytes(env, entry.payload));
    entries.Set(entries.Length(), one);
  }
  o.Set("setEntries", entries);
  Put(o, "tornBytes", r.torn_bytes);
  o.Set("damaged", r.damaged);
  Put(o, "damagedAfterOp", r.damaged_after_op);
  o.Set("damageDetail", r.damage_detail);
  return o;
}

}  // namespace falcon::addon
