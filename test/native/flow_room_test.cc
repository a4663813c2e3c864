// Who keeps a place in the table, who makes room, and what the others are told.
#include "flow_fixture.h"
#include "vm/flows/syn_cookies.h"

namespace falcon::test {
namespace {

constexpr Nanoseconds kHour = 3600 * kSecond;

FlowOptions Small() {
  FlowOptions options;
  options.max_flows = 8;
  options.max_half_open = 8;
  return options;
}

// A primary and a backup that follow one log; what the primary's table wants in it gets there.
struct Two {
  Replica primary{7000, FlowRole::kPrimary, Small()}, backup{9000, FlowRole::kBackup, Small()};
  Replica* const both[2] = {&primary, &backup};
  size_t own = 0;     // frames that the table proposed
  size_t closed = 0;  // flows that are over and still known

  void Port(uint16_t port) {
    for (Replica* r : both) r->port = port;
  }
  void Log(const Bytes& frame) {
    for (Replica* r : both) r->Deliver(frame);
  }
  void Open(uint16_t port) {
    Port(port);
    for (Replica* r : both) r->Open(7000);
  }
  void Settle() {
    Bytes frame(kMaxFrameBytes);
    while (const size_t length = primary.table->TakeProposal(frame)) {
      ++own;
      Log(Bytes(frame.begin(), frame.begin() + static_cast<ptrdiff_t>(length)));
    }
  }
  // Time passes; `turn` is called every 10 s, and lets the guests speak.
  template <typename Turn>
  void Wait(Nanoseconds time, Turn turn) {
    for (; time > 0; time -= 10 * kSecond) {
      for (Replica* r : both) r->Wait(10 * kSecond);
      turn();
      Settle();
    }
  }
  void Wait(Nanoseconds time) {
    Wait(time, [] {});
  }
  // Takes the whole handshake of a new client. False: it was refused.
  bool Connect(uint16_t port) {
    Port(port);
    if (primary.Admit(primary.Client(0, 0, kTcpSyn, {}, 64000, kSynOptions)) !=
        Admission::kPropose) {
      return false;
    }
    for (Replica* r : both) {
      r->Syn();
      r->SynAck();
    }
    const Bytes ack = primary.Client(1, 7001, kTcpAck);
    if (primary.Admit(ack) != Admission::kPropose) return false;
    Log(ack);
    Settle();
    return true;
  }
  [[nodiscard]] uint64_t Flows(size_t which) { return both[which]->table->counters().flows; }
};

// A guest without the connection answers whatever comes for it with a reset.
void AnswerWithResets(Replica* r) {
  const std::vector<Bytes> given = std::move(r->sink.guest);
  r->sink.guest.clear();
  for (const Bytes& frame : given) {
    const Packet p = ParseFrame(frame);
    if (p.kind != PacketKind::kTcp || p.Has(kTcpRst)) continue;
    r->FromGuest(
        Make({.from_guest = true, .client_port = p.source_port, .seq = p.ack, .flags = kTcpRst}));
  }
}

TEST(places_of_clients_that_vanished_are_freed_everywhere_when_the_guest_has_given_up) {
  Two two;
  for (uint16_t port = 1; port <= 8; ++port) {
    two.Open(port);
    Nanoseconds gap = 200 * kMillisecond;
    for (int repeat = 0; repeat < 9; ++repeat, gap *= 2) {
      for (Replica* r : two.both) {
        r->FromGuest(r->Guest(1, 1, kTcpAck | kTcpFin));
        r->Wait(gap);
      }
    }
  }
  two.Wait(10 * 60 * kSecond, [&] {
    for (Replica* r : two.both) AnswerWithResets(r);
  });
  CHECK(two.Flows(0) == 0);
  CHECK(two.Flows(1) == 0);
  CHECK(two.own == 8);
  CHECK(two.backup.table->counters().diverged == 0);
}

TEST(a_guest_that_no_longer_answers_for_a_connection_has_given_it_up) {
  Two two;
  two.Open(1);
  for (Replica* r : two.both) r->FromGuest(r->Guest(1, 1, kTcpAck, "lost"));
  two.Wait(kHour, [&] {  // it is there for others
    for (Replica* r : two.both) r->FromGuest(Make({.from_guest = true, .client_port = 77}));
  });
  CHECK(two.Flows(0) == 0);
  CHECK(two.Flows(1) == 0);
  CHECK(two.own == 1);
}

TEST(a_guest_that_stands_still_gives_nothing_up) {
  Two two;
  two.Open(1);
  for (Replica* r : two.both) r->FromGuest(r->Guest(1, 1, kTcpAck, "wait"));
  two.Wait(24 * kHour);
  CHECK(two.Flows(0) == 1);
  CHECK(two.Flows(1) == 1);
  CHECK(two.own == 0);
}

TEST(half_closed_connections_stay_as_long_as_the_guest_has_them) {
  Two two;
  two.Open(1);
  for (Replica* r : two.both) r->FromGuest(r->Guest(1, 1, kTcpAck | kTcpFin));
  two.Log(two.primary.Client(1, 7002, kTcpAck));
  two.Wait(6 * kHour, [&] {
    for (Replica* r : two.both) {
      if (r->sink.guest.empty()) continue;
      r->sink.guest.clear();
      r->FromGuest(r->Guest(2, 1, kTcpAck));
    }
  });
  two.Log(two.primary.Client(1, 7002, kTcpAck, "still here"));
  for (Replica* r : two.both) CHECK(PayloadText(r->sink.guest.back()) == "still here");
  CHECK(two.own == 0);
}

// Keep-alive has found the client gone, on the primary's guest first.
TEST(a_connection_that_a_guest_resets_for_its_silence_ends_everywhere) {
  Two two;
  two.Open(1);
  two.Wait(2 * kHour);
  two.primary.FromGuest(two.primary.Guest(1, 1, kTcpRst | kTcpAck));
  two.Wait(3 * 60 * kSecond);
  CHECK(two.Flows(0) == 0);
  CHECK(two.Flows(1) == 0);
  CHECK(two.own == 1);
  // The other way round, the backup must still know the connection when its client speaks.
  two.Open(2);
  two.backup.FromGuest(two.backup.Guest(1, 1, kTcpRst | kTcpAck));
  two.Wait(2 * kHour);
  CHECK(two.Flows(0) == 1);
  CHECK(two.Flows(1) == 1);
  two.Log(two.primary.Client(1, 7001, kTcpAck, "hello"));
  CHECK(two.backup.table->counters().diverged == 1);
}

TEST(a_connection_that_was_idle_for_a_month_survives_a_failover) {
  Two two;
  two.Open(1);
  two.Wait(30 * 24 * kHour);
  two.backup.table->SetRole(FlowRole::kPrimary);
  two.backup.table->TakeOver(two.backup.now);
  const Bytes question = two.backup.Client(1, 7001, kTcpAck | kTcpPsh, "SELECT 1");
  CHECK(two.backup.Admit(question) == Admission::kPropose);
  two.backup.Deliver(question);
  CHECK(Last(two.backup.sink.guest).ack == 9001);
  two.backup.FromGuest(two.backup.Guest(1, 9, kTcpAck, "1"));
  CHECK(Last(two.backup.sink.wire).seq == 7001);
}

TEST(in_a_full_table_the_longest_idle_makes_room_for_a_client_that_has_come) {
  Two two;
  for (uint16_t port = 1; port <= 8; ++port) {
    CHECK(two.Connect(port));
    two.Wait(10 * kSecond);
  }
  two.Port(1);  // speaks again; 2 is the longest idle now
  two.Log(two.primary.Client(1, 7001, kTcpAck, "I am here"));
  two.primary.sink.Clear();
  two.backup.sink.Clear();
  CHECK(two.Connect(9));
  const Packet told = ParseFrame(two.primary.sink.wire[1]);  // behind the SYN-ACK
  CHECK(told.Has(kTcpRst));
  CHECK(told.destination_port == 2);
  CHECK(told.seq == 7001);
  for (Replica* r : two.both) {
    const bool ended = std::ranges::any_of(r->sink.guest, [](const Bytes& frame) {
      const Packet p = ParseFrame(frame);
      return p.Has(kTcpRst) && p.source_port == 2 && p.seq == kClientIss + 1;
    });
    CHECK(ended);
  }
  CHECK(two.own == 1);
  CHECK(two.primary.table->counters().evicted_idle == 1);
  two.Log(two.primary.Client(1, 7001, kTcpAck, "welcome"));
  for (Replica* r : two.both) CHECK(PayloadText(r->sink.guest.back()) == "welcome");
  CHECK(two.backup.table->counters().diverged == 0);
}

TEST(an_end_that_the_log_had_no_room_for_is_proposed_again) {
  Two two;
  for (uint16_t port = 1; port <= 8; ++port) CHECK(two.Connect(port));
  two.Wait(10 * kSecond);
  two.Port(9);
  for (Replica* r : two.both) {
    r->Syn();
    r->SynAck();
  }
  CHECK(two.primary.Admit(two.primary.Client(1, 7001, kTcpAck)) == Admission::kPropose);
  Bytes lost(kMaxFrameBytes);
  CHECK(two.primary.table->TakeProposal(lost) > 0);
  two.Wait(5 * 60 * kSecond);
  CHECK(two.own == 1);
  CHECK(two.Flows(0) == 7);
  CHECK(two.Flows(1) == 7);
}

TEST(a_backup_that_must_forget_an_open_connection_says_so) {
  Replica r(9000, FlowRole::kBackup, Small());
  for (uint16_t port = 1; port <= 19; ++port) {  // more than any primary lets in
    r.port = port;
    r.Open(7000);
  }
  const FlowCounters c = r.table->counters();
  CHECK(c.flows == 18);
  CHECK(c.evicted_idle == 1);
  CHECK(c.diverged == 1);
  CHECK(c.refused_full == 0);
}

TEST(in_a_table_full_of_busy_connections_newcomers_are_told_and_get_in_later) {
  Two two;
  for (uint16_t port = 1; port <= 8; ++port) CHECK(two.Connect(port));
  two.primary.sink.Clear();
  CHECK(!two.Connect(9));  // it has finished its handshake before anybody looked
  CHECK(Last(two.primary.sink.wire).flags == kTcpRst);
  CHECK(Last(two.primary.sink.wire).seq == 7001);
  CHECK(!two.Connect(10));
  const Packet told = Last(two.primary.sink.wire);
  CHECK(told.flags == (kTcpRst | kTcpAck));
  CHECK(told.ack == kClientIss + 1);
  CHECK(told.destination_port == 10);
  CHECK(two.primary.table->counters().refused_full == 2);
  two.Wait(11 * kSecond);
  CHECK(two.Connect(10));
}

TEST(a_host_that_fills_the_table_makes_room_for_others) {
  Two two;
  for (uint16_t port = 1; port <= 8; ++port) CHECK(two.Connect(port));
  two.Wait(kSecond, [&] {
    for (uint16_t port = 1; port <= 8; ++port) {  // all are busy
      two.Port(port);
      two.Log(two.primary.Client(1, 7001, kTcpAck, "more"));
    }
  });
  CHECK(!two.Connect(9));  // it has had its share
  for (Replica* r : two.both) r->host = 3;
  CHECK(two.Connect(9));
  CHECK(two.primary.table->counters().evicted_crowd == 1);
  CHECK(two.Flows(0) == two.Flows(1));
  for (Replica* r : two.both) r->host = 4;
  CHECK(two.Connect(9));
  // Nobody takes from those who have little.
  for (uint8_t host = 5; host <= 12; ++host) {
    for (Replica* r : two.both) r->host = host;
    (void)two.Connect(9);
  }
  CHECK(two.primary.table->counters().evicted_crowd == 5);
}

TEST(who_ends_what_it_took_and_comes_again_takes_no_more_than_its_share) {
  Two two;
  uint16_t port = 0;
  const auto fill = [&] {  // by a host with many clients behind it, all busy
    for (Replica* r : two.both) r->host = 2;
    while (two.Flows(0) - two.closed < 8) CHECK(two.Connect(++port));
  };
  for (int round = 0; round < 20; ++round) {
    fill();
    for (Replica* r : two.both) r->host = 3;
    if (!two.Connect(++port)) continue;
    two.Log(two.primary.Client(1, 7001, kTcpRst));
    two.closed += 2;  // its own, and the one that made room
  }
  CHECK(two.primary.table->counters().evicted_crowd == 2);
}

TEST(a_flood_of_syns_ends_no_connection_and_no_handshake) {
  Two two;
  for (uint16_t port = 1; port <= 8; ++port) CHECK(two.Connect(port));
  two.Wait(kHour);
  two.Port(9);  // a slow client's handshake is under way
  CHECK(two.primary.Admit(two.primary.Client(0, 0, kTcpSyn, {}, 64000, kSynOptions)) ==
        Admission::kPropose);
  for (Replica* r : two.both) {
    r->Syn();
    r->SynAck();
    r->sink.Clear();
  }
  for (uint16_t port = 1000; port < 3000; ++port) {
    const Bytes syn = Make({.client_port = port, .client_host = 77, .seq = 5, .flags = kTcpSyn});
    if (two.primary.Admit(syn) == Admission::kPropose) two.Log(syn);
    for (Replica* r : two.both) r->now += kMillisecond;
  }
  for (Replica* r : two.both) {
    const bool reset = std::ranges::any_of(
        r->sink.guest, [](const Bytes& frame) { return ParseFrame(frame).Has(kTcpRst); });
    CHECK(!reset);
  }
  CHECK(two.primary.table->counters().cookies_sent == 1993);
  CHECK(two.own == 0);
  const Bytes ack = two.primary.Client(1, 7001, kTcpAck, "at last");
  CHECK(two.primary.Admit(ack) == Admission::kPropose);
  two.Settle();
  two.Log(ack);
  for (Replica* r : two.both) CHECK(PayloadText(r->sink.guest.back()) == "at last");
}

TEST(a_crowd_of_clients_that_come_at_once_gets_in) {
  Two two;
  std::vector<Bytes> acks;
  // All SYNs are there before the first is delivered.
  for (uint16_t port = 1; port <= 40; ++port) {
    two.Port(port);
    const Bytes syn = two.primary.Client(0, 0, kTcpSyn, {}, 64000, kSynOptions);
    two.primary.sink.Clear();
    if (two.primary.Admit(syn) == Admission::kPropose) {
      CHECK(port <= 8);
    } else {
      const Packet answer = Last(two.primary.sink.wire);
      CHECK(answer.flags == (kTcpSyn | kTcpAck));
      acks.push_back(two.primary.Client(1, answer.seq + 1, kTcpAck));
    }
  }
  // Those that got a cookie prove their address at once; nobody loses a place for them.
  for (const Bytes& ack : acks) CHECK(two.primary.Admit(ack) == Admission::kHold);
  two.Settle();
  CHECK(two.own == 2);
  CHECK(two.primary.table->counters().evicted_half_open == 0);
}

// Nothing is kept for a client until it has proved its address, and it gets in all the same.
TEST(a_new_client_gets_in_during_a_flood_and_survives_a_failover) {
  for (const bool v6 : {false, true}) {
    Two two;
    for (Replica* r : two.both) r->v6 = v6;
    for (uint16_t port = 1000; port < 1020; ++port) {
      const Bytes syn = Make({.client_port = port, .client_host = 77, .seq = 5, .flags = kTcpSyn});
      if (two.primary.Admit(syn) == Admission::kPropose) two.Log(syn);
    }
    two.Port(9);
    two.primary.sink.Clear();
    CHECK(two.primary.Admit(two.primary.Client(0, 0, kTcpSyn, {}, 64000, kSynOptions)) ==
          Admission::kHold);
    REQUIRE(two.primary.sink.wire.size() == 1);
    const Packet answer = Last(two.primary.sink.wire);
    CHECK(answer.flags == (kTcpSyn | kTcpAck));
    CHECK(answer.ack == kClientIss + 1);
    const Seq wire = answer.seq;
    // Forged or late acknowledgements open nothing.
    Bytes own(kMaxFrameBytes);
    (void)two.primary.Admit(two.primary.Client(1, wire + 2, kTcpAck));
    (void)two.primary.Admit(two.primary.Client(2, wire + 1, kTcpAck));
    CHECK(two.primary.table->TakeProposal(own) == 0);

    const Bytes ack = two.primary.Client(1, wire + 1, kTcpAck);
    CHECK(two.primary.Admit(ack) == Admission::kHold);
    two.Settle();
    for (Replica* r : two.both) {
      const Bytes syn = r->sink.guest.back();
      const Packet p = ParseFrame(syn);
      CHECK(p.flags == kTcpSyn);
      CHECK(p.seq == kClientIss);
      CHECK(p.source_port == 9);
      const SynOptions options = ReadSynOptions(Frame(syn).subspan(p.OptionsAt(), p.OptionBytes()));
      CHECK(options.mss == 1460);
      CHECK(options.sack);
      CHECK(options.scale == kNoScale);
      r->FromGuest(r->Guest(0, 1, kTcpSyn | kTcpAck, {}, 64000, FromHex("020405b404020101")));
    }
    // The client hears the guest's SYN-ACK, which is not the one that it knows, and says so.
    CHECK(Last(two.primary.sink.wire).seq == 7000);
    CHECK(two.primary.Admit(ack) == Admission::kPropose);
    two.Log(ack);
    two.Log(two.primary.Client(1, wire + 1, kTcpAck, "hello"));
    for (Replica* r : two.both) {
      CHECK(PayloadText(r->sink.guest.back()) == "hello");
      CHECK(Last(r->sink.guest).ack == r->iss + 1);
      r->FromGuest(r->Guest(1, 6, kTcpAck, "welcome"));
      CHECK(Last(r->sink.wire).seq == wire + 1);
    }
    two.backup.table->SetRole(FlowRole::kPrimary);
    two.backup.table->TakeOver(two.backup.now);
    CHECK(PayloadText(two.backup.sink.wire.back()) == "welcome");
    CHECK(two.primary.table->counters().cookies_taken == 1);
  }
}

TEST(a_cookie_is_good_for_its_client_and_its_time) {
  const SynCookies cookies(1), others(2);
  const FlowKey key{HostAddress(false, 2), HostAddress(false, 1), 4000, 80};
  FlowKey wrong = key;
  wrong.client_port = 4001;
  const Nanoseconds now = 1000 * SynCookies::kSlot;
  for (const uint16_t mss : {100, 536, 1300, 1460, 9000}) {
    const Seq cookie = cookies.Make(key, 77, {mss, mss > 1000}, now);
    const auto offer = cookies.Read(key, 77, cookie, now + SynCookies::kSlot);
    REQUIRE(offer.has_value());
    CHECK(offer->sack == (mss > 1000));
    CHECK(offer->mss <= std::max<uint16_t>(mss, 536));
    CHECK(!cookies.Read(key, 77, cookie, now + 2 * SynCookies::kSlot).has_value());
    CHECK(!cookies.Read(key, 78, cookie, now).has_value());
    CHECK(!cookies.Read(wrong, 77, cookie, now).has_value());
    CHECK(!cookies.Read(key, 77, cookie + 1, now).has_value());
    CHECK(!others.Read(key, 77, cookie, now).has_value());
  }
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
