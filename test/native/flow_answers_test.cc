// Answers before questions: what the network had heard when an input was taken, this guest has said
// before it gets that input.
#include "flow_fixture.h"

namespace falcon::test {
namespace {

// What a primary puts into its log for a frame from the network: `released` entries, then the
// frame.
struct Proposed {
  std::vector<Bytes> released;
  Bytes frame;
};

Proposed Propose(Replica& r, const Bytes& frame) {
  Proposed made;
  CHECK(r.Admit(frame, &made.frame) == Admission::kPropose);
  for (auto said = r.table->ReleasedBefore(); !said.empty(); said = r.table->ReleasedBefore()) {
    made.released.emplace_back(said.begin(), said.end());
    r.table->ReleasedLogged();
  }
  return made;
}

// Two connections of one client machine to a primary (wire ISS 7000) and a backup whose guest
// counts from 500.
struct Two {
  Two() {
    for (const uint16_t port : {uint16_t{40000}, uint16_t{40001}}) {
      primary.port = backup.port = port;
      primary.Admit(primary.Client(0, 0, kTcpSyn, {}, 64000, kSynOptions));
      primary.Open(7000);
      backup.Open(7000);
    }
  }
  // Both replicas take it; the backup as far as it can.
  void Ask(uint16_t port, Seq at, Seq ack, const std::string& text) {
    primary.port = port;
    const Proposed made = Propose(primary, primary.Client(at, 7000 + ack, kTcpAck | kTcpPsh, text));
    for (const Bytes& said : made.released) {
      CHECK(primary.table->HasSaid(said, primary.now));
      log.push_back({true, said});
    }
    primary.Deliver(made.frame);
    log.push_back({false, made.frame});
    Pump();
  }
  void Pump() {
    for (; taken < log.size(); ++taken) {
      const auto& [released, bytes] = log[taken];
      if (released && !backup.table->HasSaid(bytes, backup.now)) return;
      if (!released) backup.Deliver(bytes);
    }
  }
  void Answer(Replica& r, uint16_t port, Seq at, Seq ack, const std::string& text) {
    r.port = port;
    r.FromGuest(r.Guest(at, ack, kTcpAck | kTcpPsh, text));
  }
  // The backup's guest has time, and says nothing. `work`: how much of it it is at work.
  void Rest(Nanoseconds time, Nanoseconds work = 0) {
    for (Nanoseconds past = 0; past < time; past += kMillisecond) {
      backup.now += kMillisecond;
      backup.sink.busy += kMillisecond * work / time;
      Pump();
    }
  }
  struct Entry {
    bool released;
    Bytes bytes;
  };
  Replica primary{7000, FlowRole::kPrimary};
  Replica backup{500};
  std::vector<Entry> log;
  size_t taken = 0;
};

TEST(what_was_asked_behind_an_answer_waits_for_this_guests_answer) {
  Two two;
  two.Ask(40000, 1, 1, "DEL k");
  two.Answer(two.primary, 40000, 1, 6, ":1");
  two.Ask(40001, 1, 1, "SET k");
  CHECK(two.log.size() == 3);
  CHECK(two.log[1].released);
  CHECK(two.taken == 1);  // the backup's guest has not answered yet
  two.Answer(two.backup, 40000, 1, 6, ":1");
  two.Pump();
  CHECK(two.taken == 3);
  CHECK(Last(two.backup.sink.guest).source_port == 40001);
  CHECK(!two.backup.table->behind());
}

TEST(a_client_alone_costs_nothing) {
  Two two;
  for (Seq i = 0; i < 5; ++i) {
    two.Ask(40000, 1 + 5 * i, 1 + 2 * i, "DEL k");
    two.Answer(two.primary, 40000, 1 + 2 * i, 6 + 5 * i, ":1");
  }
  CHECK(two.log.size() == 5);
  two.Ask(40001, 1, 1, "SET k");
  CHECK(two.log.size() == 7);  // all five answers in one item
  CHECK(two.log[5].released);
  CHECK(two.log[5].bytes.size() == sizeof(ReleasedItem));
}

TEST(a_service_owes_answers_to_data_and_to_nothing_else) {
  FlowOptions options;
  options.watched_port = Say{}.vm_port;
  Replica r(500, FlowRole::kBackup, options);
  r.Open(7000);
  CHECK(r.table->counters().asked_since == 0);
  r.Deliver(r.Client(1, 7001, kTcpAck | kTcpPsh, "GET k"));
  CHECK(r.table->counters().asked_since == r.now);
  r.FromGuest(r.Guest(1, 6, kTcpAck | kTcpPsh, "v"));
  CHECK(r.table->counters().asked_since == 0);
  // The response is held, so the client repeats its request.
  r.Deliver(r.Client(1, 7001, kTcpAck | kTcpPsh, "GET k"));
  CHECK(r.table->counters().asked_since == 0);
  // The client ends its side, and the service has no more to say.
  r.Deliver(r.Client(6, 7002, kTcpAck | kTcpFin));
  CHECK(r.table->counters().asked_since == 0);
}

TEST(a_late_response_does_not_count_for_the_next_request) {
  FlowOptions options;
  options.watched_port = Say{}.vm_port;
  Replica r(500, FlowRole::kBackup, options);
  r.Open(7000);
  // The client has the primary's first response before this guest has sent its own.
  r.Deliver(r.Client(1, 7001, kTcpAck | kTcpPsh, "GET a"));
  r.Deliver(r.Client(6, 7003, kTcpAck | kTcpPsh, "GET b"));
  r.now += kMillisecond;
  r.FromGuest(r.Guest(1, 11, kTcpAck | kTcpPsh, "aa"));
  CHECK(r.table->counters().asked_since == r.now);
  r.FromGuest(r.Guest(3, 11, kTcpAck | kTcpPsh, "b"));
  CHECK(r.table->counters().asked_since == 0);
}

TEST(an_acknowledgement_asks_nothing) {
  Two two;
  two.Ask(40000, 1, 1, "DEL k");
  two.Answer(two.primary, 40000, 1, 6, ":1");
  two.primary.port = 40001;
  CHECK(Propose(two.primary, two.primary.Client(1, 7001, kTcpAck)).released.empty());
  two.Ask(40001, 1, 1, "SET k");
  CHECK(two.log.size() == 3);
}

TEST(a_shorter_answer_is_an_answer) {
  Two two;
  two.Ask(40000, 1, 1, "INFO ");
  two.Answer(two.primary, 40000, 1, 6, "uptime 100");
  two.Answer(two.backup, 40000, 1, 6, "uptime 99");
  two.Ask(40001, 1, 1, "SET k");
  two.backup.now += 100 * kMillisecond;
  two.Pump();
  CHECK(two.taken == 1);  // its client has not acknowledged all: more may come
  two.backup.port = 40000;
  two.backup.table->Foresee(two.backup.Client(6, 7011, kTcpAck));
  two.Pump();
  CHECK(two.taken == 1);  // nor is it known whether the guest runs at all
  two.Rest(230 * kMillisecond);
  two.backup.FromGuest(two.backup.Guest(10, 6, kTcpAck));
  two.Rest(230 * kMillisecond);
  CHECK(two.taken == 3);
  CHECK(two.backup.table->counters().answers_shorter == 1);
  // What comes next on this connection is waited for as before.
  two.Ask(40000, 6, 11, "DEL k");
  two.Answer(two.primary, 40000, 11, 11, ":1");
  two.Ask(40001, 6, 1, "SET k");
  const size_t before = two.taken;
  CHECK(before < two.log.size());
  two.Answer(two.backup, 40000, 10, 11, ":1");
  two.Pump();
  CHECK(two.taken == two.log.size());
  // And stands where its client expects it.
  two.backup.sink.Clear();
  two.backup.table->SetRole(FlowRole::kPrimary);
  two.backup.table->TakeOver(two.backup.now);
  REQUIRE(two.backup.sink.wire.size() == 1);
  CHECK(Last(two.backup.sink.wire).seq == 7011);
  CHECK(PayloadText(two.backup.sink.wire[0]) == ":1");
}

// The backup's guest has said less than the primary's, lives, and its client has heard all.
void HalfAnswered(Two* two) {
  two->Ask(40000, 1, 1, "GET k");
  two->Answer(two->primary, 40000, 1, 6, "a long value");
  two->Answer(two->backup, 40000, 1, 6, "a long");
  two->Ask(40001, 1, 1, "SET k");
  two->backup.port = 40000;
  two->backup.table->Foresee(two->backup.Client(6, 7013, kTcpAck));
  two->Rest(230 * kMillisecond);
  two->backup.FromGuest(two->backup.Guest(7, 6, kTcpAck));
}

TEST(a_guest_at_work_has_not_said_all) {
  Two two;
  HalfAnswered(&two);
  two.Rest(500 * kMillisecond, 400 * kMillisecond);
  CHECK(two.taken == 1);
  two.Answer(two.backup, 40000, 7, 6, " value");
  two.Pump();
  CHECK(two.taken == 3);
  CHECK(two.backup.table->counters().answers_shorter == 0);
}

TEST(an_answer_that_goes_on_after_a_pause_is_not_shorter) {
  Two two;
  HalfAnswered(&two);
  two.Rest(500 * kMillisecond);
  CHECK(two.taken == 3);
  CHECK(two.backup.table->counters().answers_shorter == 1);
  two.Answer(two.backup, 40000, 7, 6, " va");
  two.Answer(two.backup, 40000, 10, 6, "lue and more");
  CHECK(two.backup.table->counters().answers_shorter == 0);
  two.backup.sink.Clear();
  two.backup.table->SetRole(FlowRole::kPrimary);
  two.backup.table->TakeOver(two.backup.now);
  REQUIRE(two.backup.sink.wire.size() == 1);
  CHECK(Last(two.backup.sink.wire).seq == 7013);
  CHECK(PayloadText(two.backup.sink.wire[0]) == " and more");
}

// The client had closed its window, and opened it behind what waits.
TEST(a_wider_window_is_told_ahead) {
  Two two;
  two.Ask(40000, 1, 1, "GET k");
  two.Answer(two.primary, 40000, 1, 6, std::string(1000, 'x'));
  two.Answer(two.backup, 40000, 1, 6, std::string(600, 'x'));
  two.backup.port = 40000;
  two.backup.Deliver(two.backup.Client(6, 8001, kTcpAck, {}, 0));
  two.Ask(40001, 1, 1, "SET k");
  CHECK(two.taken == 1);
  two.backup.sink.Clear();
  two.backup.port = 40000;
  two.backup.table->Foresee(two.backup.Client(6, 8001, kTcpAck, {}, 6000));
  REQUIRE(two.backup.sink.guest.size() == 1);
  CHECK(Last(two.backup.sink.guest).ack == 500 + 601);
  CHECK(Last(two.backup.sink.guest).window >= 6000);
}

// A guest that may not send more before it hears of what it has sent gets the acknowledgement that
// stands behind what waits for it.
TEST(acknowledgements_are_told_ahead) {
  Two two;
  two.Ask(40000, 1, 1, "GET k");
  two.Answer(two.primary, 40000, 1, 6, std::string(1000, 'x'));
  two.Answer(two.backup, 40000, 1, 6, std::string(600, 'x'));
  two.Ask(40001, 1, 1, "SET k");
  CHECK(two.taken == 1);
  two.backup.sink.Clear();
  two.backup.port = 40000;
  two.backup.table->Foresee(two.backup.Client(6, 8001, kTcpAck));
  REQUIRE(two.backup.sink.guest.size() == 1);
  CHECK(Last(two.backup.sink.guest).ack == 500 + 601);
  two.Answer(two.backup, 40000, 601, 6, std::string(400, 'x'));
  two.Pump();
  CHECK(two.taken == 3);
}

TEST(a_guest_that_never_answers_is_behind) {
  Two two;
  two.Ask(40000, 1, 1, "DEL k");
  two.Answer(two.primary, 40000, 1, 6, ":1");
  two.Ask(40001, 1, 1, "SET k");
  two.backup.now += FlowOptions().output.wait - kMillisecond;
  two.Pump();
  CHECK(two.taken == 1);
  CHECK(!two.backup.table->behind());
  two.backup.now += 2 * kMillisecond;
  two.Pump();
  CHECK(two.taken == 3);
  CHECK(two.backup.table->behind());
  // Until it is a copy of a guest that is not.
  std::vector<std::byte> state;
  two.primary.table->Save(&state, two.primary.now);
  REQUIRE(two.backup.table->Load(state, two.backup.now).ok());
  CHECK(!two.backup.table->behind());
}

// A new primary does not know what the one before had released last.
TEST(a_guest_that_stood_still_has_its_time_afterwards) {
  Two two;
  two.Ask(40000, 1, 1, "DEL k");
  two.Answer(two.primary, 40000, 1, 6, ":1");
  two.Ask(40001, 1, 1, "SET k");
  const auto stood = 5 * FlowOptions().output.wait;
  two.backup.now += stood;
  two.backup.table->Stood(stood, two.backup.now);
  two.Pump();
  CHECK(two.taken == 1);
  CHECK(!two.backup.table->behind());
  two.Answer(two.backup, 40000, 1, 6, ":1");
  two.Pump();
  CHECK(two.taken == 3);
  CHECK(!two.backup.table->behind());
}

TEST(a_view_begins_when_what_was_asked_is_answered) {
  Two two;
  CHECK(two.backup.table->HasAnswered(two.backup.now));
  two.Ask(40000, 1, 1, "DEL k");
  CHECK(!two.backup.table->HasAnswered(two.backup.now));
  for (Replica* r : {&two.primary, &two.backup}) two.Answer(*r, 40000, 1, 6, ":1");
  CHECK(two.backup.table->HasAnswered(two.backup.now));
  // A service that does not answer is not waited for.
  two.Ask(40000, 6, 3, "more ");
  CHECK(!two.backup.table->HasAnswered(two.backup.now));
  CHECK(two.backup.table->HasAnswered(two.backup.now + 60 * kMillisecond));
  // What a client has acknowledged was said by somebody.
  two.Ask(40000, 11, 3, "GET k");
  two.primary.port = 40000;
  two.Answer(two.primary, 40000, 3, 16, "value");
  two.backup.Deliver(two.backup.Client(16, 7008, kTcpAck));
  CHECK(!two.backup.table->HasAnswered(two.backup.now + 500 * kMillisecond));
}

// It knows what its own guest has said.
TEST(a_new_primary_says_what_its_guest_has_said) {
  Two two;
  two.Ask(40000, 1, 1, "DEL k");
  two.Answer(two.backup, 40000, 1, 6, ":1");
  two.backup.table->SetRole(FlowRole::kPrimary);
  two.backup.port = 40001;
  const Proposed made = Propose(two.backup, two.backup.Client(1, 7001, kTcpAck | kTcpPsh, "SET k"));
  REQUIRE(made.released.size() == 1);
  ReleasedItem item;
  std::memcpy(&item, made.released[0].data(), sizeof item);
  CHECK(item.client_port == 40000);
  CHECK(item.position == 7003);
}

TEST(input_waits_for_room_rather_than_being_lost) {
  FlowOptions options;
  options.hold_bytes_per_flow = 64 << 10;
  Replica r(500, FlowRole::kBackup, options);
  r.Open(7000, 4000);  // scaled by 4: 16000 bytes of window
  const std::string text(1000, 'x');
  Seq at = 1;
  for (; at < 200'000 && r.table->Deliver(r.Client(at, 7001, kTcpAck, text), r.now); at += 1000) {
  }
  CHECK(at > 60'000);
  CHECK(at < 66'000);
  CHECK(r.table->counters().diverged == 0);
  r.FromGuest(r.Guest(1, 16'001, kTcpAck, {}, 4000));
  CHECK(r.table->Deliver(r.Client(at, 7001, kTcpAck, text), r.now));
  // A guest that does not go on loses the connection, as before, and not the rest of the log.
  at += 1000;
  while (r.table->Deliver(r.Client(at, 7001, kTcpAck, text), r.now)) at += 1000;
  r.now += options.output.wait;
  CHECK(r.table->Deliver(r.Client(at, 7001, kTcpAck, text), r.now));
  CHECK(r.table->counters().diverged == 1);
}

// Anybody can send such segments; a primary whose guest has not answered yet proposes them.
TEST(segments_that_nobody_keeps_make_nobody_wait) {
  FlowOptions options;
  options.hold_bytes_per_flow = 64 << 10;
  Replica r(500, FlowRole::kBackup, options);
  r.Open(7000, 4000);
  const std::string text(1000, 'x');
  for (const Seq at : {Seq{60'000}, Seq{1'000'000}, Seq{1} << 30}) {
    CHECK(r.table->Deliver(r.Client(at, 0, 0, text), r.now));
    CHECK(r.table->Deliver(r.Client(at, 7001, kTcpAck, text), r.now));
    CHECK(r.table->Deliver(r.Client(at, 7001, kTcpAck | kTcpRst, text), r.now));
  }
  CHECK(r.table->counters().diverged == 0);
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
