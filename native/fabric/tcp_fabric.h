// The tcp fabric's state, which three files share: tcp.cc (connections, operations, progress),
// tcp_guests.cc (those who dial us) and tcp_exposure.cc (memory lent to a peer).
#pragma once

#include <array>
#include <cerrno>
#include <cstring>
#include <utility>

#include "fabric/tcp.h"
#include "fabric/tcp_receiver.h"
#include "fabric/tcp_sender.h"
#include "fabric/tcp_socket.h"
#include "fabric/tcp_wire.h"
#include "os/check.h"
#include "os/unique_mapping.h"

namespace falcon {

inline constexpr size_t kMaxTcpGuests = 32;       // streams that have not been admitted
inline constexpr size_t kRetiredTcpNumbers = 16;  // of connections, per peer

// Who an event is for. The serial tells a socket from an earlier one in the same place.
enum class TcpPlace : uint8_t { kListener, kGuest, kSender, kReceiver };
inline constexpr uint64_t kTcpSerialMask = (1ull << 48) - 1;

[[nodiscard]] inline uint64_t TcpEventKey(TcpPlace place, size_t index, uint64_t serial) {
  return static_cast<uint64_t>(place) << 56 | static_cast<uint64_t>(index) << 48 |
         (serial & kTcpSerialMask);
}

class TcpFabric final : public Fabric {
 public:
  TcpFabric(TcpFabricOptions options, PeerId self) : options_(std::move(options)) {
    member_.self = self;
  }
  Status Start();

  [[nodiscard]] const char* name() const override { return "tcp"; }
  Status AddRegion(RegionId region, size_t bytes) override;
  [[nodiscard]] std::span<std::byte> region(RegionId region) override {
    FALCON_CHECK(region < kMaxRegions);
    return own_.regions[region];
  }
  // In place of AddRegion, for memory that outlives the fabric.
  void ShareRegion(RegionId region, std::span<std::byte> memory);
  // False: it has no socket that Poll would serve.
  [[nodiscard]] bool InUse() const {
    return guest_count_ > 0 || live_count_ > 0 || listener_.valid();
  }
  void SetRoute(PeerId peer, const Route& route) override { At(peer).route = route; }
  [[nodiscard]] std::string Descriptor() const override { return member_.Descriptor(); }
  Status Connect(PeerId peer, uint64_t connection, std::string_view descriptor) override;
  void Disconnect(PeerId peer) override;
  void TakeStream(UniqueFd stream, std::span<const std::byte> head) override;
  [[nodiscard]] PeerState State(PeerId peer) const override;
  Status Write(PeerId peer, RemoteAddress to,
               std::span<const std::span<const std::byte>> pieces) override;
  Status Read(PeerId peer, RemoteAddress from, std::span<std::byte> into) override;
  Status Expose(RegionId region, PeerId peer, const ExposedMemory& memory,
                std::string* grant) override;
  void Conceal(RegionId region) override;
  Status Attach(PeerId peer, RegionId region, std::string_view grant) override;
  void Detach(PeerId peer, RegionId region) override;
  [[nodiscard]] uint64_t Posted(PeerId peer) const override { return At(peer).sender.posted(); }
  [[nodiscard]] uint64_t Completed(PeerId peer) const override {
    return At(peer).sender.completed();
  }
  void Ring(PeerId peer) override { FlushPeer(peer); }
  int Poll() override;
  [[nodiscard]] int wake_fd() const override { return events_.get(); }
  void ArmWake() override;
  void DisarmWake() override;
  [[nodiscard]] FabricCounters counters() const override { return counters_; }

 private:
  enum class Link : uint8_t { kNone, kLive, kBroken };
  struct Peer {
    Link link = Link::kNone;
    Route route;
    uint64_t connection = 0;  // while kLive
    std::array<uint64_t, kRetiredTcpNumbers> retired{};
    size_t retired_count = 0;
    std::array<uint64_t, kMaxRegions> region_bytes{};  // the peer's, and what it exposes to us
    std::array<uint16_t, kMaxRegions> attached{};      // exposures of the peer's; 0: none
    TcpReach reach;                                    // of the peer, into our memory
    Nanoseconds answer_by = 0;                         // while the sender is not up
    TcpSender sender;
    uint64_t sender_serial = 0;
    uint32_t sender_watch = 0;
    TcpReceiver receiver;
    uint64_t receiver_serial = 0;
    uint32_t receiver_watch = 0;
  };
  // Somebody who dialled: not greeted yet, or greeted with a number that is not ours yet.
  struct Guest {
    enum class Phase : uint8_t { kHello, kProof, kGreeted };
    TcpStream stream;
    Phase phase = Phase::kHello;
    uint64_t serial = 0;
    Nanoseconds leave_by = 0;
    std::array<std::byte, sizeof(TcpHello)> bytes;
    size_t count = 0;
    [[nodiscard]] TcpHello hello() const {
      TcpHello hello;
      std::memcpy(&hello, bytes.data(), sizeof hello);
      return hello;
    }
    [[nodiscard]] bool here() const { return stream.open(); }
    [[nodiscard]] bool greeted() const { return here() && phase == Phase::kGreeted; }
  };

  const Peer& At(PeerId peer) const {
    FALCON_CHECK(peer < kMaxMembers);
    return peers_[peer];
  }
  Peer& At(PeerId peer) {
    FALCON_CHECK(peer < kMaxMembers);
    return peers_[peer];
  }
  [[nodiscard]] TcpTuning Tuning() const {
    return {options_.socket_buffer_bytes, options_.dead_after};
  }
  Status Dial(PeerId peer, uint64_t connection, std::string_view descriptor);
  void Drop(PeerId peer, Link after);
  void Break(PeerId peer);
  static bool WasRetired(const Peer& peer, uint64_t connection);
  Status Admissible(PeerId peer, RemoteAddress address, size_t bytes);

  bool Watch(int fd, uint32_t events, uint64_t key, bool is_new);
  void WatchPeer(PeerId peer);
  void FlushPeer(PeerId peer);
  void ServeReceiver(PeerId peer);
  [[nodiscard]] bool MayReadDirectly() const;
  int Ask();  // returns the number of events
  void Dispatch(uint64_t key);

  void Accept();
  void TakeGuest(UniqueFd fd, std::span<const std::byte> head = {});
  void HearGuest(size_t index);
  bool HearHello(Guest* guest);
  bool HearProof(Guest* guest);
  void Receive(size_t index);
  void Refuse(size_t index);
  void WatchTheClock();

  TcpFabricOptions options_;
  TcpMember member_;
  TcpReach own_;  // what every peer may reach
  std::array<UniqueMapping<>, kMaxRegions> regions_;
  bool connected_once_ = false;
  FabricCounters counters_;
  int done_ = 0;        // things that happened since the last Poll returned
  uint64_t turns_ = 0;  // of Poll
  uint64_t serials_ = 0;
  uint16_t exposures_ = 0;
  size_t guest_count_ = 0;
  size_t live_count_ = 0;         // of peers
  Nanoseconds listen_again_ = 0;  // 0: the listener is watched
  // What the next Poll follows: another Poll, a read of all sockets, or DisarmWake.
  enum class Sleep : uint8_t { kAwake, kJustRead, kWoken };
  Sleep sleep_ = Sleep::kAwake;
  UniqueFd events_;  // of all sockets
  UniqueFd listener_;
  std::array<Guest, kMaxTcpGuests> guests_;
  std::array<Peer, kMaxMembers> peers_;
};

}  // namespace falcon
