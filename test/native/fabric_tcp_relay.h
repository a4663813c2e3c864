// Two members of the tcp fabric on the loopback. The stream that member 0 dials passes through the
// caller, who may record, change, repeat or withhold its bytes.
#pragma once

#include <poll.h>
#include <sys/socket.h>

#include <array>
#include <memory>
#include <string>
#include <vector>

#include "fabric/tcp.h"
#include "fabric/tcp_socket.h"
#include "fabric/tcp_wire.h"
#include "os/check.h"

namespace falcon::test::tcp {

class Relay {
 public:
  using Bytes = std::vector<std::byte>;
  enum Side : uint8_t { kDialler, kListener };
  static constexpr size_t kRegionBytes = 64;

  explicit Relay(bool encrypts = true) : encrypts_(encrypts) {
    Restart(kDialler);
    Restart(kListener);
  }
  ~Relay() { Cut(); }
  Relay(const Relay&) = delete;
  Relay& operator=(const Relay&) = delete;

  static Side Other(Side side) { return side == kDialler ? kListener : kDialler; }
  Fabric& at(Side side) { return *fabrics_[side]; }

  TcpMember member(Side side) {
    TcpMember member;
    FALCON_CHECK(TcpMember::Parse(at(side).Descriptor(), &member).ok());
    return member;
  }

  void Restart(Side side) {
    Cut();
    TcpFabricOptions options;
    options.address = "127.0.0.1";
    options.encrypt = encrypts_;
    options.queue_operations = 16;
    options.greet_within = options.dead_after = 100 * kSecond;
    FALCON_CHECK(MakeTcpFabric(options, side, &fabrics_[side]).ok());
    FALCON_CHECK(at(side).AddRegion(0, kRegionBytes).ok());
  }

  // `path`: the loopback address that the dialler is routed to.
  void Connect(uint64_t connection, const std::string& path = "127.0.0.1") {
    Cut();
    TcpMember listener = member(kListener);
    TcpMember dialler = member(kDialler);
    TcpAddress address;
    FALCON_CHECK(ParseTcpAddress(listener.address, listener.port, &address).ok());
    FALCON_CHECK(DialTcp(address, {}, &ends_[kListener]).ok());
    const UniqueFd door = Listen(path, &listener.port);
    at(kDialler).SetRoute(kListener, {"", path, false, 0});
    FALCON_CHECK(at(kDialler).Connect(kListener, connection, listener.Descriptor()).ok());
    pollfd dialled{door.get(), POLLIN, 0};
    FALCON_CHECK(poll(&dialled, 1, -1) == 1);
    bool no_room = false;
    ends_[kDialler] = AcceptTcp(door.get(), {}, &no_room);
    // The listener's own stream is never answered.
    unanswered_ = Listen(dialler.address, &dialler.port);
    FALCON_CHECK(at(kListener).Connect(kDialler, connection, dialler.Descriptor()).ok());
  }

  // Polls that member, and returns what it has sent since the last call.
  Bytes From(Side side) {
    for (int turn = 0; turn < 3; ++turn) at(side).Poll();
    Bytes bytes(4096);
    size_t count = 0;
    static_cast<void>(ReceiveTcp(ends_[side].get(), bytes, &count));
    bytes.resize(count);
    return bytes;
  }

  void To(Side side, std::span<const std::byte> bytes) {
    size_t sent = 0;
    static_cast<void>(SendTcp(ends_[side].get(), bytes, &sent));
  }

 private:
  static UniqueFd Listen(const std::string& text, uint16_t* port) {
    TcpAddress address;
    UniqueFd listener;
    FALCON_CHECK(ParseTcpAddress(text, 0, &address).ok());
    FALCON_CHECK(ListenTcp(address, {}, &listener, port).ok());
    return listener;
  }

  // With a reset, so that a fuzzer leaves no ports in TIME_WAIT.
  void Cut() {
    const linger reset{1, 0};
    for (UniqueFd& end : ends_) {
      setsockopt(end.get(), SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
      end.Reset();
    }
    unanswered_.Reset();
  }

  bool encrypts_;
  std::array<std::unique_ptr<Fabric>, 2> fabrics_;
  std::array<UniqueFd, 2> ends_;
  UniqueFd unanswered_;
};

}  // namespace falcon::test::tcp
