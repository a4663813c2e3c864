// Whether other guests have said what this one has: the primary's side of output.release
// `compared`.
//
// Guests make marks of what they say (vm/flows/flow_table.h: OutputMark). Marks of connections are
// cumulative: who has made the same one has said the same up to there, however its segments were
// cut. Other frames are known by their content, and each mark of one counts once. Either side may
// be the first. All tables have a fixed size; what falls out of them has not been said, which costs
// time and nothing else.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "fabric/fabric.h"
#include "plane/output/mark_table.h"
#include "vm/flows/flow_table.h"

namespace falcon {

class Comparison {
 public:
  // `slots`: of the table of flows.
  Comparison(size_t members, size_t slots);

  // ---- this guest
  // `kind`: of output, as Habits knows it.
  void Own(const OutputMark& mark, uint32_t slot, uint64_t kind = 0);
  // A frame of no connection. Returns the place to ask for.
  [[nodiscard]] OutputPlace OwnFrame(uint64_t content);
  // Another guest runs here, or the same one as another saw it.
  void BeginAnew();
  // Frames said before this primary led wait no more.
  void Lead() { first_frame_ = frames_made_ + 1; }
  // A state is captured behind vm-sync `op`: whose guest is what it is since then has what was said
  // so far.
  void Captured(uint64_t op) {
    captures_[captures_made_++ % captures_.size()] = {op, frames_made_};
  }

  [[nodiscard]] uint64_t frames_made() const { return frames_made_; }

  // ---- the others'
  // A repair replaces the member's guest. Nothing that it has said counts, or says before Repaired.
  void Replace(PeerId member, uint64_t since);
  // It continues from a checkpoint that was taken at `frames_made`.
  void Repaired(PeerId member, uint64_t since, uint64_t frames_made);
  // Nobody knows from which state it continues, so it differs.
  void NotRepaired(PeerId member, uint64_t since);
  [[nodiscard]] bool IsReplaced(PeerId member, uint64_t since) const {
    return members_[member].since == since && members_[member].replaced;
  }
  // Other primaries may repair the members, so what they have said here ceases to count.
  void ForgetMembers();
  // `since`: the entry as of which the member's guest is what it is. What it said before another
  // one counts no more. Returns the output of this guest that the mark agrees with.
  std::optional<OutputPlace> Theirs(PeerId member, uint64_t since, const OutputMark& mark);
  [[nodiscard]] bool HasSaid(PeerId member, uint64_t since, const OutputPlace& place) const;
  // False: only a checkpoint can cover it.
  [[nodiscard]] bool CanBeSaid(const OutputPlace& place) const;
  // It has said something else since then.
  [[nodiscard]] bool Differs(PeerId member, uint64_t since) const {
    return members_[member].since == since && (differing_ >> member & 1) != 0;
  }
  // As bits, whoever has.
  [[nodiscard]] uint32_t differing() const { return differing_; }
  // The kind of output that was said differently last, told once; 0: none since.
  [[nodiscard]] uint64_t TakeDifference() { return std::exchange(difference_, 0); }

 private:
  static constexpr size_t kFrames = 1 << 10;

  struct OwnMark {
    OutputMark mark{};
    uint32_t slot = 0;
    uint64_t kind = 0;
    bool reported = false;  // as a difference
  };
  struct EarlyMark {
    OutputMark mark{};
  };
  struct OwnFrameMark {
    uint64_t number = 0;  // 0: unused
    uint64_t content = 0;
    uint32_t said_by = 0;
  };
  struct Agreed {
    uint64_t flow = 0, place = 0;
  };
  struct Capture {
    uint64_t op = 0, frames = 0;
  };
  struct Member {
    uint64_t since = 0;
    bool replaced = false;
    uint64_t first_frame = 0;        // what it says is compared with frames from here on
    std::vector<Agreed> agreed;      // by slot
    MarkTable<EarlyMark> early;      // this guest has not come so far
    std::vector<uint64_t> contents;  // the same for frames; 0: unused
    size_t next_content = 0;
  };

  bool Compare(PeerId member, OwnMark& own, const OutputMark& theirs);
  void Begin(Member* member, uint64_t since);

  size_t slots_;
  MarkTable<OwnMark> own_;
  std::vector<OwnFrameMark> frames_;
  uint64_t frames_made_ = 0, first_frame_ = 1;
  std::array<Capture, 8> captures_{};
  size_t captures_made_ = 0;
  std::vector<Member> members_;
  uint32_t differing_ = 0;
  uint64_t difference_ = 0;
};

}  // namespace falcon
