// Connections of a guest that outlives its daemon, and so its flow table.
#include "flow_fixture.h"

namespace falcon::test {
namespace {

constexpr Seq kGuestIss = 7000, kOtherIss = 500;

// A daemon's table, with the record that the guest keeps.
struct Daemon : Replica {
  explicit Daemon(Bytes* record) : Replica(kGuestIss) {
    record->resize(FlowRecordBytes({}));
    table->Inherit(*record, now);
  }
  void Serve() {
    table->SetRole(FlowRole::kPrimary);
    table->TakeOver(now);
    sink.Clear();
  }
};

TEST(a_connection_without_translation_goes_on_unchanged) {
  Bytes record;
  Daemon(&record).Open(kGuestIss);
  Daemon next(&record);
  next.Serve();
  const Bytes request = next.Client(1, kGuestIss + 1, kTcpAck, "ping");
  const Bytes reply = next.Guest(1, 5, kTcpAck, "pong");
  CHECK(next.Admit(request) == Admission::kPropose);
  next.Deliver(request);
  next.FromGuest(reply);
  CHECK(next.sink.guest == std::vector<Bytes>{request});
  CHECK(next.sink.wire == std::vector<Bytes>{reply});
}

TEST(a_translated_connection_is_reset_at_both_ends_also_after_a_second_crash) {
  Bytes record;
  Daemon(&record).Open(kOtherIss);
  Daemon(&record).Serve();
  Daemon next(&record);
  next.Serve();
  next.Deliver(next.Client(1, kOtherIss + 1, kTcpAck, "ping"));
  CHECK(next.sink.guest.empty());
  REQUIRE(next.sink.wire.size() == 1);
  CHECK(Last(next.sink.wire).Has(kTcpRst));
  CHECK(Last(next.sink.wire).seq == kOtherIss + 1);
  next.sink.Clear();
  next.FromGuest(next.Guest(1, 1, kTcpAck, "news"));
  CHECK(next.sink.wire.empty());
  CHECK(Last(next.sink.guest).Has(kTcpRst));
  CHECK(Last(next.sink.guest).seq == kClientIss + 1);
}

TEST(a_client_that_only_waits_is_made_to_send) {
  Bytes record;
  Daemon(&record).Open(kOtherIss);
  Daemon next(&record);
  next.table->SetRole(FlowRole::kPrimary);
  next.table->TakeOver(next.now);
  CHECK(Last(next.sink.wire).flags == kTcpAck);
  CHECK(Last(next.sink.wire).seq == 0);
}

TEST(a_connection_whose_input_only_the_table_had_is_reset) {
  for (const bool acknowledged : {false, true}) {
    Bytes record;
    Daemon first(&record);
    first.Open(kGuestIss);
    first.Deliver(first.Client(1, kGuestIss + 1, kTcpAck, "ping"));
    first.Serve();
    if (acknowledged) first.FromGuest(first.Guest(1, 5, kTcpAck));
    CHECK(Daemon(&record).table->counters().flows == (acknowledged ? 0 : 1));
  }
}

TEST(its_ports_take_a_new_connection_and_a_boot_empties_the_record) {
  Bytes record;
  Daemon(&record).Open(kOtherIss);
  Daemon next(&record);
  next.Serve();
  next.client_iss += 9000;
  next.Open(kGuestIss);
  next.Deliver(next.Client(1, kGuestIss + 1, kTcpAck, "ping"));
  CHECK(PayloadText(next.sink.guest.back()) == "ping");
  CHECK(Daemon(&record).table->counters().flows == 0);
  Daemon(&record).Open(kOtherIss);
  Daemon(&record).table->Reset();
  CHECK(Daemon(&record).table->counters().flows == 0);
}

TEST(a_backup_loads_the_inherited_flows_and_records_them) {
  Bytes record;
  Bytes backups_record;
  Daemon(&record).Open(kOtherIss);
  Daemon next(&record);
  next.Serve();
  Bytes saved;
  next.table->Save(&saved, next.now);
  REQUIRE(Daemon(&backups_record).table->Load(saved, next.now).ok());
  CHECK(Daemon(&backups_record).table->counters().flows == 1);
}

TEST(a_record_of_any_bytes_gives_a_table_that_can_be_saved) {
  for (const int fill : {0x01, 0xFF}) {
    Bytes record(FlowRecordBytes({}), static_cast<std::byte>(fill));
    Daemon next(&record);
    next.Serve();
    Bytes saved;
    next.table->Save(&saved, next.now);
    CHECK(Replica(1).table->Load(saved, next.now).ok());
  }
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
