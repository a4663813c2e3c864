// The handshake and the records of the tcp fabric, with a machine on the path that has no keys; and
// what a listener that has them sends to a dialler.
#include "fabric/tcp_sender.h"
#include "fabric_tcp_relay.h"
#include "fuzz/target.h"

namespace falcon::fuzz {
namespace {

using test::tcp::Relay;

constexpr size_t kStepsMax = 64;
constexpr size_t kChunkMaxBytes = 512;
constexpr size_t kGreetingBytes = 4 + 8 + TcpCipher::kTagBytes;

enum class Step : uint8_t { kPass, kFlip, kDrop, kInject, kReplay, kWrite, kReconnect, kCount };

class Path {
 public:
  explicit Path(bool encrypts) : relay_(encrypts) { Reconnect(); }

  void Take(Step step, Input& input) {
    const Relay::Side from = input.Usually() ? Relay::kDialler : Relay::kListener;
    const Relay::Side to = Relay::Other(from);
    if (step == Step::kReconnect) Reconnect();
    if (step == Step::kWrite) Write();
    if (step == Step::kInject) Deliver(to, input.Chunk());
    if (step == Step::kReplay && !heard_.empty())
      Deliver(to, heard_[input.Take<uint8_t>() % heard_.size()]);
    if (step <= Step::kDrop) {
      Bytes bytes = Hear(from);
      if (step == Step::kFlip && !bytes.empty())
        bytes[input.Take<uint8_t>() % bytes.size()] ^= input.Take<std::byte>();
      if (step != Step::kDrop) Deliver(to, bytes);
    }
    Check();
  }

 private:
  struct Direction {
    Bytes sent, delivered;
    [[nodiscard]] size_t intact() const {
      return static_cast<size_t>(std::ranges::mismatch(sent, delivered).in1 - sent.begin());
    }
  };

  void Reconnect() {
    Check();
    relay_.Connect(++connection_);
    directions_ = {};
    words_before_ = words_;
  }

  // Each write puts its own number into the first word. The source outlives the operation.
  void Write() {
    sources_[words_] = words_ + 1;
    const std::span<const std::byte> pieces[] = {std::as_bytes(std::span(&sources_[words_], 1))};
    if (relay_.at(Relay::kDialler).Write(Relay::kListener, {0, 0}, pieces).ok()) ++words_;
  }

  Bytes Hear(Relay::Side from) {
    Bytes bytes = relay_.From(from);
    std::ranges::copy(bytes, std::back_inserter(directions_[from].sent));
    if (!bytes.empty()) heard_.push_back(bytes);
    return bytes;
  }

  void Deliver(Relay::Side to, Bytes bytes) {
    bytes.resize(std::min(bytes.size(), kChunkMaxBytes));
    std::ranges::copy(bytes, std::back_inserter(directions_[Relay::Other(to)].delivered));
    relay_.To(to, bytes);
    relay_.at(to).Poll();
  }

  // Nothing takes effect but bytes that arrived as they were sent, and nothing does so twice.
  void Check() {
    if (relay_.at(Relay::kDialler).State(Relay::kListener) == PeerState::kUp) {
      FALCON_CHECK(directions_[Relay::kDialler].intact() >= sizeof(TcpHello) + kGreetingBytes);
      FALCON_CHECK(directions_[Relay::kListener].intact() >= sizeof(TcpChallenge) + kGreetingBytes);
    }
    std::array<uint64_t, Relay::kRegionBytes / 8> memory{};
    std::memcpy(memory.data(), relay_.at(Relay::kListener).region(0).data(), sizeof memory);
    FALCON_CHECK(std::ranges::count(memory, 0U) >= std::ssize(memory) - (memory[0] > 0 ? 1 : 0));
    FALCON_CHECK(memory[0] >= applied_ && memory[0] <= words_);
    if (std::exchange(applied_, memory[0]) == memory[0]) return;
    FALCON_CHECK(applied_ > words_before_);
    const size_t needed = (applied_ - words_before_) * (sizeof(TcpFrame) + 8);
    FALCON_CHECK(directions_[Relay::kDialler].intact() >
                 sizeof(TcpHello) + kGreetingBytes + needed);
  }

  std::array<uint64_t, kStepsMax> sources_{};
  Relay relay_;
  std::array<Direction, 2> directions_;  // of this connection, by sender
  std::vector<Bytes> heard_;             // of all connections
  uint64_t connection_ = 0;
  uint64_t words_ = 0;
  uint64_t words_before_ = 0;  // this connection
  uint64_t applied_ = 0;
};

// The dialler has two reads open, whose buffers have their exact sizes.
void AnswerDialler(Input& input) {
  std::array<int, 2> fds{};
  FALCON_CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, fds.data()) == 0);
  const TcpToken token{1};
  const TcpHello hello = MakeTcpHello(0, 1, 7, input.Usually(), token);
  const auto challenge = input.Take<TcpChallenge>();
  Bytes first(16);
  Bytes second(5);
  TcpSender sender;
  sender.Start(UniqueFd(fds[0]), hello, token, 4);
  sender.PostRead({0, 8}, 0, first);
  sender.PostRead({1, 3}, 0, second);
  sender.OnWritable();
  int done = 0;
  FALCON_CHECK(sender.Flush(&done));
  TcpStream listener;
  listener.Start(UniqueFd(fds[1]));
  size_t sent = 0;
  static_cast<void>(SendTcp(listener.fd(), std::as_bytes(std::span(&challenge, 1)), &sent));
  if (!sender.Receive(&done)) return;
  listener.Agree(Reversed(MakeTcpKeys(hello, challenge, token)), hello.encrypts != 0);
  for (size_t step = 0; step < kStepsMax && !input.empty() && listener.flushed(); ++step) {
    const Bytes record = input.Chunk();
    std::ranges::copy(record, listener.Room().begin());
    listener.Seal(record.size());
    static_cast<void>(listener.Flush());
    if (!sender.Receive(&done) || !sender.Flush(&done)) return;
    sender.Retire();
    FALCON_CHECK(sender.completed() <= sender.posted());
  }
}

void Run(Input input) {
  if (!input.Usually()) return AnswerDialler(input);
  Path path(input.Usually());
  for (size_t step = 0; step < kStepsMax && !input.empty(); ++step)
    path.Take(input.Choose<Step>(), input);
}

Seed Answers(uint64_t magic) {
  Seed answers;
  answers.Put(MakeTcpFrame(TcpKind::kAnswer, {0, 8}, 16, 1)).Put(std::array<uint8_t, 16>{});
  answers.Put(MakeTcpFrame(TcpKind::kAnswer, {1, 3}, 5, 2)).Put(std::array<uint8_t, 5>{});
  Seed seed;
  seed.Put(false).Put(true).Put(TcpChallenge{magic, {}});
  return seed.Chunk(Seed().Put(uint64_t{7}).bytes()).Chunk(answers.bytes());
}

std::vector<Seed> Seeds() {
  std::vector<Seed> seeds = {Answers(kTcpChallengeMagic), Answers(kTcpAesMagic)};
  for (const bool encrypts : {true, false}) {
    Seed seed;
    seed.Put(true).Put(encrypts);
    for (const Step last : {Step::kReconnect, Step::kReplay}) {
      for (const bool dialler : {true, false, true, false}) seed.Put(Step::kPass).Put(dialler);
      for (const Step step : {Step::kWrite, Step::kPass, Step::kWrite, Step::kPass, last})
        seed.Put(step).Put(true);
    }
    seeds.push_back(seed.Put(uint8_t{4}));
  }
  return seeds;
}

}  // namespace

const Target kHandshake{"handshake", Run, Seeds};

}  // namespace falcon::fuzz
