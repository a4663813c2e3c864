#include "sim/native/sim_sockets.h"

#include <utility>

#include "sim/native/sim_service.h"

namespace falcon::addon {
namespace {

constexpr size_t kSocketBufferBytes = 60'000;
// Spreads initial sequence numbers over their whole range.
constexpr Seq kSequenceStride = 2654435761U;

}  // namespace

void SimSockets::Send(uint16_t port, const std::string& request, Nanoseconds now) {
  auto& socket = sockets_[port];
  if (socket == nullptr) {
    socket = std::make_unique<sim::SimTcp>(false, port * kSequenceStride, kSocketBufferBytes,
                                           uint16_t{1460}, uint8_t{2});
    socket->client_port = port;
    socket->forgets = true;
    socket->send = [this](const sim::Bytes& frame) { sent_.push_back(frame); };
    socket->Connect(now);
  }
  socket->Write(request, now);
}

void SimSockets::Receive(const sim::Bytes& frame, Nanoseconds now) {
  const auto found = sockets_.find(ParseFrame(frame).destination_port);
  if (found != sockets_.end()) found->second->Take(frame, now);
}

std::vector<SimSockets::Reply> SimSockets::Step(Nanoseconds now) {
  std::vector<Reply> replies;
  for (const auto& [port, socket] : sockets_) {
    socket->Tick(now);
    while (socket->readable() >= kMessageBytes)
      replies.push_back({port, socket->Read(kMessageBytes, now)});
    if (socket->reset()) replies.push_back({port, ""});
  }
  std::erase_if(sockets_, [](const auto& entry) { return entry.second->reset(); });
  return replies;
}

std::vector<sim::Bytes> SimSockets::TakeSent() { return std::exchange(sent_, {}); }

}  // namespace falcon::addon
