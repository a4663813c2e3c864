// The tcp fabric's keys and nonces, and what a machine on the path can do with recorded bytes.
#include <cstring>
#include <set>
#include <utility>

#include "check.h"
#include "fabric_tcp_bed.h"
#include "fabric_tcp_relay.h"

namespace falcon::test::tcp {
namespace {

using Bytes = Relay::Bytes;
constexpr auto kDialler = Relay::kDialler;
constexpr auto kListener = Relay::kListener;
constexpr size_t kLengthBytes = 4;
constexpr size_t kOverheadBytes = kLengthBytes + TcpCipher::kTagBytes;
constexpr size_t kGreetingBytes = kOverheadBytes + 8;
constexpr size_t kWriteBytes = kOverheadBytes + sizeof(TcpFrame) + 8;

Bytes Await(Relay& relay, Relay::Side side, size_t count) {
  Bytes bytes;
  PollUntil({}, [&] {
    std::ranges::copy(relay.From(side), std::back_inserter(bytes));
    return bytes.size() >= count;
  });
  FALCON_CHECK(bytes.size() == count);
  return bytes;
}

Bytes Pass(Relay& relay, Relay::Side from, size_t count) {
  Bytes bytes = Await(relay, from, count);
  relay.To(Relay::Other(from), bytes);
  return bytes;
}

template <typename Message>
Message As(const Bytes& bytes) {
  Message message{};
  std::memcpy(&message, bytes.data(), sizeof message);
  return message;
}

uint64_t Word(Relay& relay) {
  uint64_t word = 0;
  std::memcpy(&word, relay.at(kListener).region(0).data(), sizeof word);
  return word;
}

bool Breaks(Relay& relay, Relay::Side side) {
  Fabric& fabric = relay.at(side);
  return PollUntil({&fabric},
                   [&] { return fabric.State(Relay::Other(side)) == PeerState::kBroken; });
}

// Returns the record, which has not been passed on.
Bytes Write(Relay& relay, uint64_t word) {
  const std::span<const std::byte> pieces[] = {std::as_bytes(std::span(&word, 1))};
  FALCON_CHECK(relay.at(kDialler).Write(kListener, {0, 0}, pieces).ok());
  return Await(relay, kDialler, kWriteBytes);
}

struct Recording {
  Bytes hello, challenge;
  std::array<std::vector<Bytes>, 2> records;  // by sender
};

Recording Handshake(Relay& relay) {
  Recording recording;
  recording.hello = Pass(relay, kDialler, sizeof(TcpHello));
  recording.challenge = Pass(relay, kListener, sizeof(TcpChallenge));
  for (const auto side : {kDialler, kListener})
    recording.records[side].push_back(Pass(relay, side, kGreetingBytes));
  CHECK(PollUntil({&relay.at(kDialler)},
                  [&] { return relay.at(kDialler).State(kListener) == PeerState::kUp; }));
  return recording;
}

bool Opens(TcpSuite suite, const TcpKey& key, uint64_t number, Bytes record) {
  TcpCipher cipher;
  cipher.Start(suite, key);
  cipher.Prepare(number);
  return cipher.Open(number, record, kLengthBytes);
}

// A new secret reaches the fabric only as a restart of each member, which draws a new token.
TEST(no_key_and_nonce_repeat_across_reconnects_paths_and_restarts) {
  Relay relay;
  std::set<std::pair<TcpKey, uint64_t>> used;
  std::set<TcpToken> tokens;
  std::set<Bytes> ciphertexts;
  size_t records = 0;
  const auto record = [&](uint64_t connection, const char* path) {
    relay.Connect(connection, path);
    Recording heard = Handshake(relay);
    for (int i = 0; i < 3; ++i) heard.records[kDialler].push_back(Write(relay, 1));
    const TcpToken token = relay.member(kListener).token;
    tokens.insert(token);
    const TcpKeys keys =
        MakeTcpKeys(As<TcpHello>(heard.hello), As<TcpChallenge>(heard.challenge), token);
    for (const auto side : {kDialler, kListener}) {
      const TcpKey& key = side == kDialler ? keys.out : keys.in;
      uint64_t number = 0;
      for (const Bytes& sealed : heard.records[side]) {
        CHECK(Opens(keys.suite, key, number, sealed));
        used.emplace(key, number++);
        ciphertexts.emplace(sealed.begin(), sealed.end() - TcpCipher::kTagBytes);
        ++records;
      }
    }
  };
  // Connection numbers and plaintexts repeat, so only the keys can make the records differ.
  for (int round = 0; round < 4; ++round) {
    record(1, "127.0.0.1");
    record(2, "127.0.0.1");
    record(3, "127.0.0.2");
    relay.Restart(kDialler);
    record(4, "127.0.0.1");
    relay.Restart(kListener);
    record(4, "127.0.0.1");
    relay.Restart(kDialler);
    relay.Restart(kListener);
  }
  CHECK(records == 100);
  CHECK(used.size() == records);
  CHECK(ciphertexts.size() == records);
  CHECK(tokens.size() == 8);
}

TEST(either_side_alone_makes_the_keys_fresh) {
  const TcpToken token{1};
  const TcpHello hello = MakeTcpHello(0, 1, 7, true, token);
  const TcpChallenge challenge = MakeTcpChallenge(hello);
  std::set<TcpKey> keys;
  for (const TcpKeys& made :
       {MakeTcpKeys(hello, challenge, token), MakeTcpKeys(hello, MakeTcpChallenge(hello), token),
        MakeTcpKeys(MakeTcpHello(0, 1, 7, true, token), challenge, token),
        MakeTcpKeys(hello, challenge, TcpToken{2})})
    keys.insert({made.in, made.out});
  CHECK(keys.size() == 8);
}

TEST(a_record_opens_under_its_own_number_only_also_across_a_key_change) {
  constexpr uint64_t kLap = TcpCipher::kRecordsPerAesKey;
  const std::array<uint64_t, 6> numbers = {0, 1, kLap - 1, kLap, kLap + 1, 2 * kLap};
  for (const TcpSuite suite : {TcpSuite::kChaCha20Poly1305, FastestTcpSuite()}) {
    TcpCipher sealer;
    sealer.Start(suite, TcpKey{3});
    for (const uint64_t number : numbers) {
      Bytes record(kGreetingBytes);
      sealer.Prepare(number);
      sealer.Seal(number, record, kLengthBytes);
      for (const uint64_t other : numbers)
        CHECK(Opens(suite, TcpKey{3}, other, record) == (other == number));
    }
  }
}

// Both greetings have the same plaintext and the same number.
TEST(a_reflected_greeting_is_refused) {
  for (const bool encrypts : {true, false}) {
    Relay relay(encrypts);
    relay.Connect(1);
    Pass(relay, kDialler, sizeof(TcpHello));
    Pass(relay, kListener, sizeof(TcpChallenge));
    relay.To(kDialler, Await(relay, kDialler, kGreetingBytes));
    CHECK(Breaks(relay, kDialler));
  }
}

TEST(reflected_and_replayed_records_are_refused) {
  for (const bool encrypts : {true, false}) {
    Relay relay(encrypts);
    relay.Connect(1);
    Handshake(relay);
    const Bytes earlier = Write(relay, 7);
    relay.To(kDialler, earlier);
    CHECK(Breaks(relay, kDialler));

    relay.Connect(2);
    relay.To(kListener, Handshake(relay).records[kListener][0]);
    CHECK(Breaks(relay, kListener));

    relay.Connect(3);
    Handshake(relay);
    relay.To(kListener, earlier);
    CHECK(Breaks(relay, kListener));
    CHECK(Word(relay) == 0);

    relay.Connect(4);
    Handshake(relay);
    const Bytes first = Write(relay, 1);
    for (const Bytes& sealed : {first, Write(relay, 2), first}) relay.To(kListener, sealed);
    CHECK(Breaks(relay, kListener));
    CHECK(Word(relay) == 2);
  }
}

TEST(a_replayed_or_downgraded_challenge_is_refused) {
  for (const bool replays : {true, false}) {
    Relay relay;
    relay.Connect(1);
    const Bytes earlier = Handshake(relay).challenge;
    relay.Connect(2);
    Pass(relay, kDialler, sizeof(TcpHello));
    Bytes challenge = Await(relay, kListener, sizeof(TcpChallenge));
    // A CPU without AES instructions has nothing to downgrade.
    if (replays || As<TcpChallenge>(challenge).magic == kTcpChallengeMagic) challenge = earlier;
    if (!replays) std::memcpy(challenge.data(), &kTcpChallengeMagic, sizeof kTcpChallengeMagic);
    relay.To(kDialler, challenge);
    Pass(relay, kDialler, kGreetingBytes);
    Fabric& listener = relay.at(kListener);
    const uint64_t errors = listener.counters().errors;
    CHECK(PollUntil({&listener}, [&] { return listener.counters().errors > errors; }));
    CHECK(relay.From(kListener).empty());
  }
}

TEST(replays_of_one_hello_do_not_evict_a_member_during_its_handshake) {
  Relay relay;
  relay.Connect(1);
  const auto hello = As<TcpHello>(Pass(relay, kDialler, sizeof(TcpHello)));
  Pass(relay, kListener, sizeof(TcpChallenge));
  std::vector<Hand> replays(40);
  size_t challenged = 0;
  for (Hand& replay : replays) challenged += replay.Begin(relay.at(kListener), hello) ? 1 : 0;
  CHECK(challenged <= 1);
  Pass(relay, kDialler, kGreetingBytes);
  CHECK(PollUntil({}, [&] { return !relay.From(kListener).empty(); }));
}

}  // namespace
}  // namespace falcon::test::tcp

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
