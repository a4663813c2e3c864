#include "log/ring_probe.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <string>
#include <vector>

#include "log/record_ring.h"
#include "os/clock.h"

namespace falcon {
namespace {

constexpr useconds_t kProbePollUs = 200;

// With the header: each power of two that a device may take inline, a byte more, and more than any
// takes. They fill the ring more than once, so one record wraps.
constexpr std::array<size_t, 17> kProbePayloadBytes = {
    1, 8, 9, 21, 40, 41, 104, 105, 232, 233, 488, 489, 1000, 1001, 1514, 4200, 22};

class RingProbe {
 public:
  RingProbe(Fabric& fabric, PeerId peer) : fabric_(fabric), peer_(peer) {
    // No record of an earlier probe is valid in this stream.
    const auto stream = static_cast<uint64_t>(MonotonicNow());
    writer_.Reset(1, stream, kProbeRingBytes, {0, 0});
    reader_.Reset(1, stream, ring_);
  }

  // Each payload is the start of `source`.
  Status Send(std::span<const std::byte> source) {
    for (const size_t bytes : kProbePayloadBytes) {
      if (bytes > writer_.Space()) {
        if (Status s = Check(source); !s.ok()) return s;
      }
      if (Status s = writer_.Post(fabric_, peer_, source.first(bytes)); !s.ok()) return s;
      unchecked_.push_back(bytes);
    }
    return Check(source);
  }

 private:
  Status Check(std::span<const std::byte> source) {
    if (Status s = fabric_.Read(peer_, {0, 0}, ring_); !s.ok()) return s;
    if (Status s = AwaitCompletions(fabric_, peer_); !s.ok()) return s;
    std::vector<std::byte> payload;
    for (const size_t bytes : unchecked_) {
      if (!reader_.NextInto(&payload) || !std::ranges::equal(payload, source.first(bytes)))
        return {"FABRIC_CORRUPT", "a log record of " + std::to_string(kRecordHeaderBytes + bytes) +
                                      " bytes did not arrive intact"};
    }
    unchecked_.clear();
    writer_.SetConsumed(reader_.consumed());
    return Ok();
  }

  Fabric& fabric_;
  const PeerId peer_;
  std::vector<std::byte> ring_ = std::vector<std::byte>(kProbeRingBytes);
  std::vector<size_t> unchecked_;
  RecordRingWriter writer_;
  RecordRingReader reader_;
};

}  // namespace

Status AwaitCompletions(Fabric& fabric, PeerId peer) {
  while (fabric.Completed(peer) < fabric.Posted(peer)) {
    if (fabric.State(peer) != PeerState::kUp) return {"FABRIC_DOWN", fabric.BrokenBecause(peer)};
    if (fabric.Poll() == 0) usleep(kProbePollUs);
  }
  return Ok();
}

Status ProbeRing(Fabric& fabric, PeerId peer) {
  std::vector<std::byte> source(kProbeRingBytes);
  for (size_t i = 0; i < source.size(); ++i) source[i] = static_cast<std::byte>(i % 251 + 1);
  RingProbe probe(fabric, peer);
  // Control messages come from plain memory, and log entries from a source.
  Status status = probe.Send(source);
  if (status.ok()) status = fabric.AddSource(source);
  if (status.ok()) status = probe.Send(source);
  // No operation may outlive this function's memory.
  if (!status.ok()) fabric.Disconnect(peer);
  fabric.RemoveSource(source);
  return status;
}

}  // namespace falcon
