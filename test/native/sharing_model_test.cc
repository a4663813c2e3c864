// Several clients that share registers, through three replicas of the flow table and guests that
// serve whatever connection they find readable first. A guest that lags finds several. Primaries
// hand over and die at random moments. Judged by what the clients saw: it has to be linearizable,
// so that nobody finds a write undone that another client was told of.
//
// A guest that lags may also stop in the middle of an answer, because others have its processor.
// Its kernel answers meanwhile.
//
// Two clients never write the same register at the same time: in which order guests take such
// writes is not promised.
#include <algorithm>
#include <cstdio>
#include <map>
#include <random>

#include "environment.h"
#include "frame_builder.h"
#include "sim/native/sim_service.h"
#include "sim/native/sim_tcp.h"

namespace falcon::test {
namespace {

using addon::kMessageBytes;
using addon::Message;

constexpr Nanoseconds kStep = kMillisecond;
constexpr size_t kReplicas = 3, kClients = 4;
constexpr int kKeys = 2;
// As GuestPort::LookAhead.
constexpr Nanoseconds kLookEvery = 2 * kMillisecond;
constexpr size_t kEntriesAhead = 1024;
constexpr Nanoseconds kLoad = 2 * kSecond, kPatience = 30 * kSecond;

struct Operation {
  int key, value;
  bool write;
  Nanoseconds start, end;
};

// Each value is written once, so the operations on one value span a zone of time, and two zones
// that contradict each other show (Gibbons and Korach, Testing Shared Memories, 1997). Returns how
// many do.
int Contradictions(const std::vector<Operation>& history) {
  struct Zone {
    Nanoseconds from = 0, to = 0;  // the first end and the last start
    [[nodiscard]] bool forward() const { return from < to; }
  };
  int found = 0;
  for (int key = 0; key < kKeys; ++key) {
    std::map<int, Zone> zones;
    for (const Operation& one : history) {
      if (one.key != key) continue;
      const auto [at, first] = zones.try_emplace(one.value, Zone{one.end, one.start});
      if (first) continue;
      at->second.from = std::min(at->second.from, one.end);
      at->second.to = std::max(at->second.to, one.start);
    }
    for (auto a = zones.begin(); a != zones.end(); ++a) {
      if (!a->second.forward()) continue;
      for (auto b = zones.begin(); b != zones.end(); ++b) {
        if (a == b) continue;
        const Zone& outer = a->second;
        const Zone& inner = b->second;
        const bool clash = inner.forward() ? inner.from < outer.to && outer.from < inner.to
                                           : outer.from < inner.to && inner.from < outer.to;
        found += clash ? 1 : 0;
      }
    }
  }
  return found;
}

class Model {
 public:
  // `obey`: replicas wait for their guests' answers.
  Model(uint64_t seed, bool obey) : random_(seed), obey_(obey) {
    for (size_t r = 0; r < kReplicas; ++r) {
      replicas_.push_back(std::make_unique<Replica>());
      Replica& replica = *replicas_[r];
      replica.model = this;
      replica.number = r;
      replica.lag = r == 0 ? 1 : 2 + Below(25);
      for (size_t c = 0; c < kClients; ++c) {
        replica.ends.push_back(std::make_unique<SimTcp>(true, Iss(), 30'000, 1460, uint8_t{2}));
        replica.ends[c]->client_port = Port(c);
        replica.ends[c]->send = [&replica](const Bytes& frame) { replica.egress.push_back(frame); };
      }
      FlowOptions options;
      std::memcpy(options.vm_mac, kVmMac.data(), 6);
      options.max_flows = options.max_half_open = 16;
      options.retain_bytes = options.hold_bytes = 1 << 20;
      replica.table = MakeFlowTable(options, &replica);
    }
    for (size_t c = 0; c < kClients; ++c) {
      clients_.push_back(std::make_unique<Client>());
      Client& client = *clients_[c];
      client.tcp = std::make_unique<SimTcp>(false, Iss(), 30'000, 1460, uint8_t{2});
      client.tcp->client_port = Port(c);
      client.tcp->send = [this](const Bytes& frame) { up_.push_back({now_ + Delay(), frame}); };
      client.tcp->Connect(now_);
    }
    Lead(0);
    next_change_ = now_ + static_cast<Nanoseconds>(200 + Below(1000)) * kMillisecond;
  }

  // Returns contradictions, or -1 if somebody was not answered.
  int Run() {
    const Nanoseconds rest = now_ + kLoad, end = now_ + kLoad + kPatience;
    for (; now_ < end; now_ += kStep) {
      if (changes_ > 0 && now_ >= next_change_ && primary_ < kReplicas) Change();
      Network();
      bool busy = false;
      for (auto& client : clients_) busy = ClientTurn(*client, now_ < rest) || busy;
      for (auto& replica : replicas_) {
        if (replica->alive) ReplicaTurn(*replica);
      }
      if (now_ >= rest && !busy) return Contradictions(history_);
    }
    return -1;
  }
  [[nodiscard]] size_t operations() const { return history_.size(); }
  [[nodiscard]] uint64_t awaited() const {
    uint64_t sum = 0;
    for (const auto& replica : replicas_) sum += replica->table->counters().answers_awaited;
    return sum;
  }

 private:
  enum class Kind : uint8_t { kFrame, kReleased, kViewStart };
  struct Entry {
    Kind kind;
    Bytes bytes;
  };
  struct Replica : FlowSink {
    Model* model = nullptr;
    size_t number = 0;
    bool alive = true;
    size_t lag = 1, delivered = 0;
    std::vector<std::unique_ptr<SimTcp>> ends;  // of this guest, by client
    std::map<size_t, std::string> half;         // a request of which not all has come
    struct Rest {
      std::string text;
      Nanoseconds due;
    };
    std::map<size_t, Rest> rests;  // of answers that it is at work on
    Nanoseconds busy = 0;
    std::map<int, int> registers;
    std::unique_ptr<FlowTable> table;
    std::deque<Bytes> ingress, egress;

    [[nodiscard]] Nanoseconds GuestBusy() override { return busy; }
    bool ToGuest(Frame frame) override {
      ingress.emplace_back(frame.begin(), frame.end());
      return true;
    }
    void ToWire(Frame frame) override {
      if (model->primary_ == number)
        model->down_.push_back({model->now_ + model->Delay(), Bytes(frame.begin(), frame.end())});
    }
  };
  struct Client {
    std::unique_ptr<SimTcp> tcp;
    std::string reply;
    bool waiting = false;
    Operation asked{};
  };
  struct Flight {
    Nanoseconds arrives;
    Bytes frame;
  };

  static uint16_t Port(size_t client) { return static_cast<uint16_t>(40000 + client); }
  uint64_t Below(uint64_t bound) { return random_() % bound; }
  bool Chance(uint64_t one_in) { return Below(one_in) == 0; }
  Seq Iss() { return static_cast<Seq>(random_()); }
  Nanoseconds Delay() { return Chance(10) ? kMillisecond : 0; }

  void Lead(size_t next) {
    log_.push_back({Kind::kViewStart, {}});
    replicas_[next]->table->SetRole(FlowRole::kPrimary);
    next_ = next;
    primary_ = kReplicas;  // until its guest has caught up
  }

  // Leadership is handed over, or the primary dies with what it had not let out.
  void Change() {
    --changes_;
    next_change_ = now_ + static_cast<Nanoseconds>(100 + Below(900)) * kMillisecond;
    Replica& old = *replicas_[primary_];
    size_t next = (primary_ + 1 + Below(kReplicas - 1)) % kReplicas;
    if (!replicas_[next]->alive) next = 3 - primary_ - next;
    const bool all = std::ranges::all_of(replicas_, [](const auto& r) { return r->alive; });
    if (all && Chance(2)) {
      old.alive = false;
    } else {
      old.table->SetRole(FlowRole::kBackup);
      old.lag = 2 + Below(25);
    }
    Lead(next);
  }

  bool ClientTurn(Client& c, bool more) {
    c.tcp->Tick(now_);
    c.reply += c.tcp->Read(kMessageBytes, now_);
    if (c.waiting && c.reply.size() >= kMessageBytes) {
      c.asked.end = now_;
      c.asked.value = std::stoi(c.reply.substr(2, 6));
      history_.push_back(c.asked);
      c.reply.erase(0, kMessageBytes);
      c.waiting = false;
      if (c.asked.write) being_written_[static_cast<size_t>(c.asked.key)] = false;
    }
    if (!c.waiting && more && c.tcp->open() && Chance(2)) {
      const int key = static_cast<int>(Below(kKeys));
      bool& taken = being_written_[static_cast<size_t>(key)];
      const bool write = !taken && Chance(2);
      taken = taken || write;
      c.asked = {key, 0, write, now_ + 1, 0};  // behind whatever ended in this step
      c.waiting = true;
      c.tcp->Write(Message(write ? 'W' : 'R', key, write ? ++written_ : 0), now_);
    }
    return c.waiting;
  }

  void Network() {
    const auto arrive = [this](std::deque<Flight>& flights, auto take) {
      for (size_t i = 0; i < flights.size();) {
        if (flights[i].arrives > now_) {
          ++i;
          continue;
        }
        const Bytes frame = std::move(flights[i].frame);
        flights.erase(flights.begin() + static_cast<ptrdiff_t>(i));
        take(frame);
      }
    };
    arrive(up_, [this](const Bytes& frame) {
      if (primary_ < kReplicas) Admit(*replicas_[primary_]->table, frame);
    });
    arrive(down_, [this](const Bytes& frame) {
      clients_[ParseFrame(frame).destination_port - Port(0)]->tcp->Take(frame, now_);
    });
  }

  void Admit(FlowTable& table, const Bytes& frame) {
    size_t length = 0;
    if (table.Admit(frame, room_, &length, now_) != Admission::kPropose) return;
    const Bytes admitted(room_.begin(), room_.begin() + static_cast<ptrdiff_t>(length));
    for (auto said = table.ReleasedBefore(); !said.empty(); said = table.ReleasedBefore()) {
      log_.push_back({Kind::kReleased, Bytes(said.begin(), said.end())});
      table.ReleasedLogged();
    }
    log_.push_back({Kind::kFrame, admitted});
  }

  // False: not yet.
  bool DeliverNext(Replica& r) {
    const Entry& entry = log_[r.delivered];
    const bool now = entry.kind == Kind::kFrame       ? r.table->Deliver(entry.bytes, now_)
                     : !obey_                         ? true
                     : entry.kind == Kind::kViewStart ? r.table->HasAnswered(now_)
                                                      : r.table->HasSaid(entry.bytes, now_);
    if (now) ++r.delivered;
    if (!now && entry.kind == Kind::kReleased && now_ % kLookEvery == 0) {
      const size_t end = std::min(r.delivered + 1 + kEntriesAhead, log_.size());
      for (size_t i = r.delivered + 1; i < end; ++i) {
        if (log_[i].kind == Kind::kFrame) r.table->Foresee(log_[i].bytes);
      }
    }
    return now;
  }

  void ReplicaTurn(Replica& r) {
    while (r.delivered < log_.size() && DeliverNext(r)) {
    }
    r.table->Tick(now_);
    const bool takes_over = primary_ == kReplicas && next_ == r.number;
    if (takes_over && r.delivered == log_.size() && r.ingress.empty()) {
      primary_ = r.number;
      r.lag = 1;
      r.table->TakeOver(now_);
    }
    if (!r.rests.empty() || !r.ingress.empty()) r.busy += kStep;
    if (Chance(r.lag)) GuestTurn(r);
    while (!r.egress.empty()) {
      const Bytes frame = std::move(r.egress.front());
      r.egress.pop_front();
      r.table->FromGuest(frame, now_);
    }
  }

  void GuestTurn(Replica& r) {
    while (!r.ingress.empty()) {
      const Bytes frame = std::move(r.ingress.front());
      r.ingress.pop_front();
      const Packet packet = ParseFrame(frame);
      if (packet.kind == PacketKind::kTcp) r.ends[packet.source_port - Port(0)]->Take(frame, now_);
    }
    std::array<size_t, kClients> order{0, 1, 2, 3};
    std::ranges::shuffle(order, random_);
    for (const size_t c : order) {
      SimTcp& end = *r.ends[c];
      end.Tick(now_);
      if (const auto rest = r.rests.find(c); rest != r.rests.end()) {
        if (now_ < rest->second.due) continue;
        end.Write(rest->second.text, now_);
        r.rests.erase(rest);
      }
      std::string& text = r.half[c];
      text += end.Read(kMessageBytes - text.size(), now_);
      if (text.size() < kMessageBytes) continue;
      int& value = r.registers[text[1] - '0'];
      if (text[0] == 'W') value = std::stoi(text.substr(2));
      const std::string answer = Message('V', text[1] - '0', value);
      const size_t first = r.lag > 1 && Chance(20) ? 3 : answer.size();
      end.Write(answer.substr(0, first), now_);
      if (first < answer.size())
        r.rests[c] = {answer.substr(first), now_ + static_cast<Nanoseconds>(Below(150)) * kStep};
      text.clear();
    }
  }

  std::mt19937_64 random_;
  bool obey_;
  Nanoseconds now_ = 10 * kSecond;
  std::vector<std::unique_ptr<Replica>> replicas_;
  std::vector<std::unique_ptr<Client>> clients_;
  size_t primary_ = kReplicas, next_ = 0;
  std::array<bool, kKeys> being_written_{};
  int changes_ = 3, written_ = 0;
  Nanoseconds next_change_ = 0;
  std::vector<Entry> log_;
  std::deque<Flight> up_, down_;
  std::vector<Operation> history_;
  Bytes room_ = Bytes(kMaxFrameBytes);
};

constexpr uint64_t kSeeds = 60;

TEST(what_clients_share_is_linearizable_through_changes_of_primary) {
  size_t operations = 0;
  uint64_t awaited = 0;
  const uint64_t seeds = ShareOf(kSeeds);
  for (uint64_t seed = 1; seed <= seeds; ++seed) {
    Model model(seed, true);
    const int found = model.Run();
    if (found != 0)
      Fail(__FILE__, __LINE__,
           "seed " + std::to_string(seed) +
               (found < 0 ? ": a client waits for ever"
                          : ": " + std::to_string(found) + " contradictions"));
    operations += model.operations();
    awaited += model.awaited();
  }
  std::printf("# %zu operations, %llu times a guest was waited for\n", operations,
              static_cast<unsigned long long>(awaited));
  CHECK(operations > 100 * seeds);
  CHECK(awaited > seeds);
}

TEST(a_log_alone_does_not_keep_it_so) {
  constexpr int kWrongMin = 11;
  int wrong = 0;
  uint64_t seed = 0;
  while (seed < kSeeds && wrong < kWrongMin) wrong += Model(++seed, false).Run() > 0 ? 1 : 0;
  std::printf("# contradictions in %d of %llu runs\n", wrong,
              static_cast<unsigned long long>(seed));
  CHECK(wrong >= kWrongMin);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
