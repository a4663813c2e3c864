#include "sim/native/sim_clients.h"

#include <algorithm>
#include <utility>

namespace falcon::addon {
namespace {

constexpr int kKeys = 3;
constexpr uint64_t kLossOneIn = 200;
constexpr size_t kClientBuffer = 60'000;
constexpr size_t kFragmentBytes = 536;
constexpr uint32_t kTransferBytes = 60'000;
// More than any buffer on the way holds.
constexpr uint32_t kLargeBytes = 700'000;
constexpr uint32_t kEchoBytes = 200'000;

}  // namespace

SimClients::SimClients(uint64_t seed, size_t count, Nanoseconds now, bool draws)
    : random_(seed), now_(now), draws_(draws) {
  for (size_t i = 0; i < count; ++i) {
    clients_.push_back(std::make_unique<Client>());
    clients_[i]->narrow = i == 0;
    Open(clients_[i].get(), now);
  }
}

void SimClients::AddEchoClients(Nanoseconds now) {
  for (const Kind kind : {Kind::kEchoed, Kind::kForwarded}) {
    Client* client = clients_.emplace_back(std::make_unique<Client>()).get();
    client->kind = kind;
    Open(client, now);
  }
}

void SimClients::Open(Client* client, Nanoseconds now) {
  client->tcp = std::make_unique<sim::SimTcp>(false, static_cast<Seq>(random_()), kClientBuffer,
                                              uint16_t{1460}, uint8_t{2});
  client->tcp->client_port = next_port_++;
  client->tcp->forgets = true;
  if (client->kind == Kind::kForwarded) {
    client->tcp->vm_host = SimEcho::kHost;
    client->tcp->vm_port = SimEcho::kPort;
  }
  client->tcp->send = [this, narrow = client->narrow](const sim::Bytes& frame) {
    Send(frame, narrow, now_);
  };
  client->tcp->Connect(now);
}

void SimClients::Send(const sim::Bytes& frame, bool narrow, Nanoseconds now) {
  if (Chance(kLossOneIn)) return;
  const Nanoseconds arrives = now + Delay();
  if (!narrow) return up_.push_back({arrives, frame});
  for (sim::Bytes& piece : sim::InFragments(frame, kFragmentBytes, ++packets_))
    up_.push_back({arrives, std::move(piece)});
}

void SimClients::Hear(Frame frame, Nanoseconds now) {
  if (Chance(kLossOneIn)) return;
  down_.push_back({now + Delay(), {frame.begin(), frame.end()}});
}

void SimClients::Step(Nanoseconds now, bool ask) {
  now_ = now;
  const auto take = [now](std::deque<Flight>* flights, const auto& to) {
    for (Flight& one : std::exchange(*flights, {})) {
      if (one.arrives > now) {
        flights->push_back(std::move(one));
      } else {
        to(std::move(one.frame));
      }
    }
  };
  take(&down_, [this, now](const sim::Bytes& frame) {
    const Packet packet = ParseFrame(frame);
    if (packet.kind != PacketKind::kTcp) return;
    if (packet.destination_port == SimEcho::kPort) return echo_.Take(frame, now);
    for (const auto& client : clients_) {
      if (client->tcp->client_port == packet.destination_port) client->tcp->Take(frame, now);
    }
    for (const auto& tcp : ending_) {
      if (tcp->client_port == packet.destination_port) tcp->Take(frame, now);
    }
  });
  echo_.Step(now);
  for (const auto& client : clients_) Turn(client.get(), now, ask);
  for (const auto& tcp : ending_) tcp->Tick(now);
  std::erase_if(ending_, [](const auto& tcp) {
    return tcp->reset() || (tcp->all_acknowledged() && tcp->peer_finished());
  });
  arrived_.clear();
  take(&up_, [this](sim::Bytes frame) { arrived_.push_back(std::move(frame)); });
}

size_t SimClients::EchoArrived() const {
  size_t bytes = 0;
  for (const sim::Bytes& frame : arrived_) {
    const Packet packet = ParseFrame(frame);
    if (packet.kind == PacketKind::kTcp && packet.source_port == SimEcho::kPort)
      bytes += packet.SeqLength();
  }
  return bytes;
}

void SimClients::Turn(Client* client, Nanoseconds now, bool ask) {
  client->tcp->Tick(now);
  if (client->tcp->reset()) {
    Trouble(*client, "its connection was reset");
    client->asked = 0;
    client->reply.clear();
    return Open(client, now);
  }
  if (client->asked != 0) TakeReply(client, now);
  if (client->asked != 0 || !ask || !client->tcp->open() || !Chance(4)) return;
  if (Chance(client->kind == Kind::kForwarded ? 3 : 60)) {
    // It is through; or its machine is gone, and nobody ever hears of it again.
    client->tcp->Finish(now);
    if (!Chance(4)) ending_.push_back(std::move(client->tcp));
    return Open(client, now);
  }
  if (client->kind == Kind::kRegisters) return Ask(client, now);
  AskForEcho(client, now);
}

void SimClients::AskForEcho(Client* client, Nanoseconds now) {
  client->operation = {0, 0, false, now, 0};
  client->number = 1 + static_cast<uint32_t>(Below(kEchoBytes));
  client->got = 0;
  const std::string bytes = Pattern(0, client->number);
  client->checksum = AddToChecksum(0, bytes);
  // An echo of the pattern is what a download would be.
  client->asked = client->kind == Kind::kEchoed ? 'E' : 'D';
  client->tcp->Write(client->asked == 'E' ? Message('E', 0, client->number) : bytes, now);
}

void SimClients::Ask(Client* client, Nanoseconds now) {
  const int key = static_cast<int>(Below(kKeys));
  const bool write = Chance(2) && !being_written_.contains(key);
  client->operation = {key, 0, write, now, 0};
  client->asked = write ? 'W' : 'R';
  if (write && draws_ && Chance(2)) client->asked = 'X';
  client->number = client->asked == 'W' ? ++written_ : 0;
  if (write) being_written_.insert(key);
  if (!write && Chance(40)) {
    client->asked = Chance(2) ? 'U' : 'D';
    client->number = 1 + static_cast<uint32_t>(Below(Chance(20) ? kLargeBytes : kTransferBytes));
    client->got = 0;
  }
  std::string text = Message(client->asked, key, client->number);
  if (client->asked == 'U') {
    const std::string bytes = Pattern(key, client->number);
    client->checksum = AddToChecksum(0, bytes);
    text += bytes;
  }
  client->tcp->Write(text, now);
}

void SimClients::TakeReply(Client* client, Nanoseconds now) {
  const int key = client->operation.key;
  if (client->asked == 'D') {
    const std::string piece = client->tcp->Read(client->number - client->got, now);
    for (const char byte : piece) {
      if (byte != PatternByte(key, client->got++))
        return Trouble(*client, "wrong byte " + std::to_string(client->got - 1) + " of " +
                                    std::to_string(client->number));
    }
    if (client->got < client->number) return;
    transferred_ += client->got;
    if (client->kind == Kind::kForwarded) forwarded_ += client->got;
    client->asked = 0;
    return;
  }
  client->reply += client->tcp->Read(kMessageBytes - client->reply.size(), now);
  if (client->reply.size() < kMessageBytes) return;
  const std::string reply = std::exchange(client->reply, {});
  const char asked = std::exchange(client->asked, 0);
  const std::string digits = reply.substr(2);
  if (reply.substr(0, 2) != Message('V', key, 0).substr(0, 2) ||
      !std::ranges::all_of(digits, [](char c) { return c >= '0' && c <= '9'; }))
    return Trouble(*client, "wrong answer to " + std::string{asked});
  const auto number = static_cast<uint32_t>(std::stoul(digits));
  if (asked == 'U' || asked == 'E') {
    transferred_ += client->number;
    if (asked == 'E') echoed_ += client->number;
    if (number != ChecksumNumber(client->checksum)) Trouble(*client, "its upload came damaged");
    return;
  }
  if (client->operation.write) being_written_.erase(key);
  if (asked == 'W' && number != client->number) Trouble(*client, "wrong answer to W");
  client->operation.value = number;
  client->operation.end = now;
  history_.push_back(client->operation);
}

void SimClients::Trouble(const Client& client, const std::string& what) {
  if (troubles_.size() < 20)
    troubles_.push_back("port " + std::to_string(client.tcp->client_port) + ": " + what);
}

std::vector<std::string> SimClients::Waiting(Nanoseconds now) const {
  std::vector<std::string> waiting;
  for (const auto& client : clients_) {
    if (client->asked == 0) continue;
    waiting.push_back("port " + std::to_string(client->tcp->client_port) + " for " +
                      std::string{client->asked} + " since " +
                      std::to_string((now - client->operation.start) / kMillisecond) + " ms");
  }
  return waiting;
}

}  // namespace falcon::addon
