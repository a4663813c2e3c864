#include "sim/native/sim_echo.h"

namespace falcon::addon {
namespace {

constexpr size_t kBufferBytes = 60'000;

}  // namespace

std::unique_ptr<sim::SimTcp> SimEcho::Accept(const Packet& syn) const {
  const bool forwarded = syn.destination == sim::HostAddress(false, kHost);
  auto tcp =
      std::make_unique<sim::SimTcp>(forwarded, ~syn.seq, kBufferBytes, uint16_t{1460}, uint8_t{2});
  tcp->forgets = true;
  tcp->client_port = forwarded ? syn.source_port : kPort;
  tcp->vm_port = forwarded ? kPort : syn.source_port;
  tcp->vm_host = forwarded ? kHost : sim::kVmHost;
  tcp->send = forwarded ? to_clients_ : to_guest_;
  return tcp;
}

void SimEcho::Take(const sim::Bytes& frame, Nanoseconds now) {
  const Packet packet = ParseFrame(frame);
  if (!connections_.contains(packet.source_port)) {
    if (!packet.Has(kTcpSyn)) return;
    connections_[packet.source_port] = Accept(packet);
  }
  connections_[packet.source_port]->Take(frame, now);
}

void SimEcho::Step(Nanoseconds now) {
  for (const auto& [port, tcp] : connections_) {
    tcp->Tick(now);
    if (tcp->readable() > 0) tcp->Write(tcp->Read(tcp->readable(), now), now);
    if (tcp->peer_finished()) tcp->Finish(now);
  }
  std::erase_if(connections_, [](const auto& entry) {
    return entry.second->reset() || entry.second->all_acknowledged();
  });
}

}  // namespace falcon::addon
