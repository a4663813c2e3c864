#include "sim/native/sim_service.h"

#include <algorithm>
#include <vector>

#include "os/crc32c.h"
#include "sim/native/sim_echo.h"
#include "vm/flows/state/state_archive.h"

namespace falcon::addon {
namespace {

constexpr size_t kBufferBytes = 60'000;
constexpr uint64_t kMaxLag = 25;
// No client writes so much itself.
constexpr uint32_t kDrawnFrom = 100'000;
constexpr uint32_t kDrawnRange = 1000;
// Of a long answer, at a time.
constexpr uint32_t kPieceBytes = 20'000;
constexpr uint16_t kFirstOwnPort = 10'000;

}  // namespace

char PatternByte(int key, size_t at) {
  const auto mixed = static_cast<uint32_t>(at + 1) * 2654435761u + static_cast<uint32_t>(key);
  return static_cast<char>(mixed >> 24);
}

std::string Pattern(int key, size_t bytes) {
  std::string pattern(bytes, '\0');
  for (size_t at = 0; at < bytes; ++at) pattern[at] = PatternByte(key, at);
  return pattern;
}

uint32_t AddToChecksum(uint32_t sum, const std::string& bytes) {
  return Crc32c(std::as_bytes(std::span(bytes)), sum);
}

SimService::Connection::Connection(Seq iss, uint16_t port, SimService* service)
    : tcp(true, iss, kBufferBytes, 1460, uint8_t{2}), owner(service) {
  tcp.client_port = port;
  tcp.forgets = true;
  tcp.send = [service](const sim::Bytes& frame) { service->Say(frame); };
}

void SimService::Connection::MakeEcho(Seq iss, uint16_t port) {
  echo = std::make_unique<sim::SimTcp>(true, iss, kBufferBytes, uint16_t{1460}, uint8_t{2});
  echo->client_port = SimEcho::kPort;
  echo->vm_port = port;
  echo->forgets = true;
  echo->send = [service = owner](const sim::Bytes& frame) {
    service->Say(frame);
    if (service->tap_) service->tap_(frame);
  };
}

template <typename Archive>
void SimService::Connection::VisitState(Archive& archive) {
  tcp.VisitState(archive);
  sim::VisitText(archive, request);
  for (uint32_t* number : {&upload_left, &checksum, &download_at, &download_left, &blocked_until})
    archive.Number(*number);
  archive.Number(key);
  uint16_t port = echo != nullptr ? echo->vm_port : 0;
  archive.Number(port);
  if (port == 0) return;
  if (echo == nullptr) MakeEcho(0, port);
  echo->VisitState(archive);
}

void SimService::Begin(uint64_t seed) {
  random_.seed(seed);
  connections_.clear();
  registers_ = {};
  echoes_ = draws_ = 0;
  lag_ = 1;
  hung_ = false;
}

void SimService::Save(std::vector<std::byte>* state) const {
  BuiltinService::Save(state);
  StateWriter out(state, now_);
  for (const uint32_t value : registers_) out.Number(value);
  out.Number(echoes_);
  out.Number(draws_);
  out.Number(static_cast<uint32_t>(connections_.size()));
  for (const auto& [port, connection] : connections_) {
    out.Number(port);
    connection->VisitState(out);
  }
}

bool SimService::Load(std::span<const std::byte> state) {
  if (state.size() < kFactsBytes || !BuiltinService::Load(state.first(kFactsBytes))) return false;
  StateReader in(state.subspan(kFactsBytes), now_);
  for (uint32_t& value : registers_) in.Number(value);
  in.Number(echoes_);
  in.Number(draws_);
  connections_.clear();
  hung_ = false;
  uint32_t connections = 0;
  in.Number(connections);
  for (; in.ok() && connections > 0; --connections) {
    uint16_t port = 0;
    in.Number(port);
    connections_[port] = std::make_unique<Connection>(0, port, this);
    connections_[port]->VisitState(in);
  }
  return in.ok() && in.at_end();
}

int SimService::Step(Nanoseconds now) {
  const Nanoseconds passed = now - std::exchange(now_, now);
  const int taken = nic_disabled_ ? 0 : Poll();
  if (connections_.empty()) return taken;
  std::vector<Connection*> waiting;
  for (auto& [port, connection] : connections_) {
    connection->tcp.Tick(now);
    if (connection->echo != nullptr) connection->echo->Tick(now);
    if (hung_) continue;
    Unblock(connection.get());
    if (connection->HasWork()) waiting.push_back(connection.get());
    if (connection->tcp.peer_finished()) connection->tcp.Finish(now);
  }
  if (Below(400) == 0) lag_ = 1 + Below(kMaxLag);
  if (waiting.empty()) return taken;
  busy_ += passed;
  if (Below(lag_) != 0) return taken;
  std::ranges::shuffle(waiting, random_);
  for (Connection* connection : waiting) Serve(connection);
  return taken;
}

bool SimService::Answer(std::span<const std::byte> frame) {
  const Packet packet = ParseFrame(frame);
  if (packet.kind != PacketKind::kTcp) return BuiltinService::Answer(frame);
  if (packet.destination == sim::HostAddress(false, SimEcho::kHost)) {
    Forward(frame);
    return true;
  }
  if (packet.source_port == SimEcho::kPort) {
    TakeEcho(frame, packet);
    return true;
  }
  auto& connection = connections_[packet.source_port];
  if (connection == nullptr) {
    if (!packet.Has(kTcpSyn)) {
      connections_.erase(packet.source_port);
      if (!packet.Has(kTcpRst)) Refuse(packet);
      return true;
    }
    const auto iss = static_cast<Seq>(random_());
    connection = std::make_unique<Connection>(iss, packet.source_port, this);
  }
  connection->tcp.Take({frame.begin(), frame.end()}, now_);
  return true;
}

void SimService::Forward(std::span<const std::byte> frame) {
  sim::Bytes forwarded(frame.begin(), frame.end());
  std::rotate(forwarded.begin(), forwarded.begin() + sizeof(Mac), forwarded.begin() + kMacsBytes);
  Say(forwarded);
}

void SimService::TakeEcho(std::span<const std::byte> frame, const Packet& packet) {
  for (const auto& [port, connection] : connections_) {
    if (connection->echo != nullptr && connection->echo->vm_port == packet.destination_port)
      return connection->echo->Take({frame.begin(), frame.end()}, now_);
  }
  Refuse(packet);
}

// Nobody here has that connection.
void SimService::Refuse(const Packet& packet) {
  sim::Say say;
  say.from_guest = true;
  say.client_port = packet.source_port;
  say.vm_port = packet.destination_port;
  say.seq = packet.ack;
  say.flags = kTcpRst;
  Say(sim::Make(say));
}

void SimService::Serve(Connection* c) {
  if (c->download_left > 0) {
    const uint32_t bytes = std::min(c->download_left, kPieceBytes);
    std::string piece(bytes, '\0');
    for (uint32_t i = 0; i < bytes; ++i) piece[i] = PatternByte(c->key, c->download_at + i);
    c->download_at += bytes;
    c->download_left -= bytes;
    return c->tcp.Write(piece, now_);
  }
  if (c->upload_left > 0) {
    const std::string bytes =
        c->echo != nullptr ? c->echo->Read(kPieceBytes, now_) : c->tcp.Read(c->upload_left, now_);
    c->checksum = AddToChecksum(c->checksum, bytes);
    c->upload_left -= static_cast<uint32_t>(bytes.size());
    if (c->upload_left > 0) return;
    c->echo.reset();
    c->tcp.Write(Message('V', c->key, ChecksumNumber(c->checksum)), now_);
    return;
  }
  c->request += c->tcp.Read(kMessageBytes - c->request.size(), now_);
  if (c->request.size() == kMessageBytes) TakeRequest(c);
}

void SimService::Unblock(Connection* c) {
  if (c->blocked_until == 0 || registers_[c->key] < c->blocked_until) return;
  c->tcp.Write(Message('V', c->key, std::exchange(c->blocked_until, 0)), now_);
}

uint32_t SimService::Draw() {
  // The check for linearizability needs values that are written once. The count keeps them apart.
  const uint32_t range = kDrawnFrom + draws_++ * kDrawnRange % (1'000'000 - kDrawnFrom);
  return range + static_cast<uint32_t>(Below(kDrawnRange));
}

void SimService::TakeRequest(Connection* c) {
  const std::string request = std::exchange(c->request, {});
  const auto number = static_cast<uint32_t>(std::stoul(request.substr(2)));
  c->key = static_cast<uint8_t>(request[1] - '0');
  switch (request[0]) {
    case 'X':
      registers_[c->key] = Draw();
      return c->tcp.Write(Message('V', c->key, registers_[c->key]), now_);
    case 'W':
      registers_[c->key] = number;
      [[fallthrough]];
    case 'R':
      return c->tcp.Write(Message('V', c->key, registers_[c->key]), now_);
    case 'B':
      c->blocked_until = number;
      return;
    case 'P':
    case 'N':
      disk_.Write(number, request[0] == 'P' ? number : Draw());
      disk_.Flush();
      [[fallthrough]];
    case 'G':
      return c->tcp.Write(Message('V', c->key, disk_.Read(number)), now_);
    case 'E':
      c->MakeEcho(static_cast<Seq>(random_()), static_cast<uint16_t>(kFirstOwnPort + echoes_++));
      c->echo->Connect(now_);
      c->echo->Write(Pattern(c->key, number), now_);
      [[fallthrough]];
    case 'U':
      c->upload_left = number;
      c->checksum = 0;
      return;
    default:
      c->download_left = number;
      c->download_at = 0;
  }
}

}  // namespace falcon::addon
