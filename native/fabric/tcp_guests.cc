// Those who dial us: taken in, heard, and admitted or refused.
#include <sys/epoll.h>

#include <algorithm>
#include <tuple>
#include <utility>

#include "fabric/tcp_fabric.h"

namespace falcon {
namespace {

constexpr int kAcceptsPerPoll = 16;
constexpr int kPlacesPerHello = 2;  // a copy may overtake the original
constexpr Nanoseconds kNoRoomPause = 100 * kMillisecond;

}  // namespace

void TcpFabric::Accept() {
  for (int i = 0; i < kAcceptsPerPoll; ++i) {
    bool no_room = false;
    UniqueFd fd = AcceptTcp(listener_.get(), Tuning(), &no_room);
    if (no_room) {  // of descriptors: the listener would stay readable
      ++counters_.errors;
      listen_again_ = MonotonicNow() + kNoRoomPause;
      FALCON_CHECK(Watch(listener_.get(), 0, TcpEventKey(TcpPlace::kListener, 0, 0), false));
    }
    if (!fd.valid()) return;
    TakeGuest(std::move(fd));
  }
}

// A dialler sends nothing behind its hello before it has been challenged.
void TcpFabric::TakeStream(UniqueFd stream, std::span<const std::byte> head) {
  if (head.size() <= sizeof(TcpHello) && TuneTcp(stream.get(), Tuning())) {
    TakeGuest(std::move(stream), head);
  } else {
    ++counters_.errors;
  }
}

// With all places taken, one who has said the least leaves; of several, the one who must leave
// first. So who has no token cannot send a member away that is on its way in.
void TcpFabric::TakeGuest(UniqueFd fd, std::span<const std::byte> head) {
  const auto rank = [](const Guest& guest) {
    return std::tuple(guest.here(), guest.phase, guest.leave_by);
  };
  const auto chosen =
      std::min_element(guests_.begin(), guests_.end(),
                       [&](const Guest& a, const Guest& b) { return rank(a) < rank(b); });
  const auto index = static_cast<size_t>(chosen - guests_.begin());
  if (guests_[index].here()) Refuse(index);
  Guest& guest = guests_[index];
  guest.stream.Start(std::move(fd));
  guest.phase = Guest::Phase::kHello;
  guest.serial = ++serials_ & kTcpSerialMask;
  guest.leave_by = MonotonicNow() + options_.greet_within;
  std::ranges::copy(head, guest.bytes.begin());
  guest.count = head.size();
  ++guest_count_;
  ++done_;
  if (!Watch(guest.stream.fd(), EPOLLIN, TcpEventKey(TcpPlace::kGuest, index, guest.serial), true))
    return Refuse(index);
  HearGuest(index);  // a dialler that is connected says its hello at once
}

void TcpFabric::HearGuest(size_t index) {
  Guest& guest = guests_[index];
  if (guest.greeted()) return Refuse(index);  // it ended while it waited, or did not wait
  if (guest.phase == Guest::Phase::kHello && !HearHello(&guest)) return Refuse(index);
  if (guest.phase == Guest::Phase::kProof && !HearProof(&guest)) return Refuse(index);
  if (!guest.greeted()) return;
  ++done_;
  // A peer waits once: its newest stream.
  for (size_t i = 0; i < kMaxTcpGuests; ++i) {
    if (i == index || !guests_[i].greeted() || guests_[i].hello().from != guest.hello().from)
      continue;
    if (guests_[i].serial > guest.serial) return Refuse(index);
    Refuse(i);
  }
  Receive(index);
}

// False: it is no member, or has left.
bool TcpFabric::HearHello(Guest* guest) {
  if (guest->count < sizeof(TcpHello)) {
    size_t got = 0;
    const TcpMoved moved =
        ReceiveTcp(guest->stream.fd(), std::span(guest->bytes).subspan(guest->count), &got);
    if (moved != TcpMoved::kSome) return moved == TcpMoved::kLater;
    guest->count += got;
  }
  if (guest->count < sizeof(TcpHello)) return true;
  const TcpHello hello = guest->hello();
  // A route may ask for more than the options do.
  const bool encrypts = options_.encrypt || hello.encrypts != 0;
  if (!IsSound(hello, member_.self, encrypts, member_.token) ||
      WasRetired(At(hello.from), hello.connection))
    return false;
  // Anyone can repeat a recorded hello. Its copies must not fill the places and evict a member.
  const auto repeats = [guest](const Guest& other) {
    return other.here() && other.phase != Guest::Phase::kHello && other.bytes == guest->bytes;
  };
  if (std::ranges::count_if(guests_, repeats) >= kPlacesPerHello) return false;
  const TcpChallenge challenge = MakeTcpChallenge(hello);
  size_t sent = 0;
  if (SendTcp(guest->stream.fd(), std::as_bytes(std::span(&challenge, 1)), &sent) !=
          TcpMoved::kSome ||
      sent != sizeof challenge)
    return false;
  guest->stream.Agree(Reversed(MakeTcpKeys(hello, challenge, member_.token)), encrypts);
  guest->phase = Guest::Phase::kProof;
  return true;
}

// False: its hello was somebody else's, or it has left.
bool TcpFabric::HearProof(Guest* guest) {
  const TcpMoved moved = guest->stream.Receive();
  if (moved != TcpMoved::kSome) return moved == TcpMoved::kLater;
  const TcpStream::Next next = guest->stream.Open();
  if (next == TcpStream::Next::kNone) return true;
  guest->phase = Guest::Phase::kGreeted;
  return next == TcpStream::Next::kRecord &&
         IsTcpGreeting(guest->stream.record(), guest->hello().connection);
}

// Admits a guest whose connection is the current one. One that is not known yet waits, unheard.
void TcpFabric::Receive(size_t index) {
  Guest& guest = guests_[index];
  const TcpHello hello = guest.hello();
  Peer& peer = At(hello.from);
  if (peer.link != Link::kLive || peer.connection != hello.connection) {
    const uint64_t key = TcpEventKey(TcpPlace::kGuest, index, guest.serial);
    if (WasRetired(peer, hello.connection) || !Watch(guest.stream.fd(), 0, key, false))
      Refuse(index);
    return;
  }
  if (peer.receiver.open()) return Refuse(index);  // nobody takes the place of a live stream
  guest.stream.Use(guest.stream.record().size());
  SealTcpGreeting(&guest.stream, hello.connection);
  peer.receiver.Start(std::move(guest.stream));
  guest.stream = {};
  peer.receiver_serial = ++serials_ & kTcpSerialMask;
  peer.receiver_watch = EPOLLIN | EPOLLOUT;
  --guest_count_;
  ++done_;
  FALCON_CHECK(Watch(peer.receiver.fd(), peer.receiver_watch,
                     TcpEventKey(TcpPlace::kReceiver, hello.from, peer.receiver_serial), false));
}

void TcpFabric::Refuse(size_t index) {
  guests_[index].stream.Close();
  --guest_count_;
  ++counters_.errors;
  ++done_;
}

}  // namespace falcon
