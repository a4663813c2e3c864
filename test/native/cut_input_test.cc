// Frames that are cut from the log keep their place in a guest's replay.
#include "plane/port/cut_input.h"

#include <string_view>

#include "check.h"

namespace {

using namespace falcon;

// Each frame is one letter.
class Replay {
 public:
  void Append(std::string_view frames) {
    for (const char& frame : frames) {
      const auto room = log_.Reserve(EntryBytes(1));
      WriteEntry(room, 1, log_.last_op() + 1, 0, EntryKind::kFrame, log_.last_checksum(),
                 std::as_bytes(std::span(&frame, 1)));
      log_.Commit(ReadEntryHeader(room));
    }
  }

  void Cut(Op last, Op given, Op owed) {
    cut_.Cut(log_, last, given, owed);
    log_.CutAfter(last, 0);
  }

  std::string Behind(Op given) {
    std::string frames;
    while (true) {
      for (; !cut_.Next(given).empty(); cut_.Pop())
        frames += static_cast<char>(cut_.Next(given)[0]);
      if (++given > log_.last_op()) break;
      frames += static_cast<char>(log_.Entry(given)[kEntryHeaderBytes]);
    }
    CHECK(cut_.empty());
    return frames;
  }

 private:
  MemoryLog log_{1 << 20, 64};
  CutInput cut_;
};

TEST(cut_frames_come_between_the_old_log_and_the_new) {
  Replay replay;
  replay.Append("abcde");
  replay.Cut(3, 1, 5);
  replay.Append("XY");
  CHECK(replay.Behind(1) == "bcdeXY");
}

TEST(only_what_the_guest_lacks_and_is_owed_is_kept) {
  Replay replay;
  replay.Append("abcdef");
  replay.Cut(1, 3, 5);
  CHECK(replay.Behind(1) == "de");
}

TEST(a_second_cut_keeps_the_order_wherever_it_falls) {
  for (Op last = 1; last <= 4; ++last) {
    Replay replay;
    replay.Append("abcde");
    replay.Cut(3, 1, 5);
    replay.Append("XY");
    replay.Cut(last, 1, 5);
    replay.Append("Z");
    CHECK(replay.Behind(1) == "bcdeXYZ");
  }
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
