#include "plane/output/comparison.h"

#include <algorithm>

namespace falcon {

Comparison::Comparison(size_t members, size_t slots)
    : slots_(slots), frames_(kFrames), members_(members) {
  own_.Reset();
}

void Comparison::BeginAnew() {
  own_.Reset();
  frames_.assign(kFrames, {});
  for (Member& member : members_) {
    if (member.since != 0) Begin(&member, member.since);
  }
  differing_ = 0;
}

// Memory is taken when a member first says something.
void Comparison::Begin(Member* member, uint64_t since) {
  member->since = since;
  member->replaced = false;
  member->first_frame = first_frame_;
  for (const Capture& one : captures_) {
    if (one.op == since) member->first_frame = std::max(first_frame_, one.frames + 1);
  }
  // What another guest said there before does not count for this one.
  const uint32_t bit = 1u << (member - members_.data());
  for (OwnFrameMark& frame : frames_) frame.said_by &= ~bit;
  member->agreed.assign(slots_, {});
  member->early.Reset();
  member->contents.assign(kFrames, 0);
}

void Comparison::Replace(PeerId member, uint64_t since) {
  if (members_[member].since > since) return;
  members_[member].since = since;
  members_[member].replaced = true;
  differing_ &= ~(1U << member);
}

void Comparison::Repaired(PeerId member, uint64_t since, uint64_t frames_made) {
  if (!IsReplaced(member, since) || Differs(member, since)) return;
  Begin(&members_[member], since);
  members_[member].first_frame = std::max(first_frame_, frames_made + 1);
}

void Comparison::NotRepaired(PeerId member, uint64_t since) {
  if (IsReplaced(member, since)) differing_ |= 1U << member;
}

void Comparison::ForgetMembers() {
  for (Member& member : members_) member = {};
  differing_ = 0;
}

void Comparison::Own(const OutputMark& mark, uint32_t slot, uint64_t kind) {
  OwnMark& own = own_.Put({mark, slot, kind});
  for (PeerId peer = 0; peer < members_.size(); ++peer) {
    Member& member = members_[peer];
    if (member.since == 0 || member.replaced) continue;
    const EarlyMark* early = member.early.Find(mark);
    if (early != nullptr) Compare(peer, own, early->mark);
  }
}

bool Comparison::Compare(PeerId peer, OwnMark& own, const OutputMark& theirs) {
  if (own.mark.hash != theirs.hash) {
    // Marks are cumulative: after its first difference a member differs until its next checkpoint.
    const bool first = (differing_ >> peer & 1) == 0;
    if (first && !std::exchange(own.reported, true)) difference_ = own.kind;
    differing_ |= 1u << peer;
    return false;
  }
  Agreed& agreed = members_[peer].agreed[own.slot];
  if (agreed.flow != own.mark.flow || agreed.place < own.mark.place)
    agreed = {own.mark.flow, own.mark.place};
  return true;
}

OutputPlace Comparison::OwnFrame(uint64_t content) {
  OwnFrameMark& frame = frames_[++frames_made_ % kFrames];
  frame = {frames_made_, content, 0};
  for (PeerId peer = 0; content != 0 && peer < members_.size(); ++peer) {
    auto& contents = members_[peer].contents;
    const auto found = std::ranges::find(contents, content);
    if (found == contents.end()) continue;
    *found = 0;
    frame.said_by |= 1u << peer;
  }
  return {0, 0, 0, frames_made_};
}

std::optional<OutputPlace> Comparison::Theirs(PeerId peer, uint64_t since, const OutputMark& mark) {
  Member& member = members_[peer];
  if (since < member.since || since == 0) return std::nullopt;
  if (since > member.since) {
    Begin(&member, since);
    differing_ &= ~(1u << peer);
  }
  if (member.replaced) return std::nullopt;
  if (mark.flow != 0) {
    OwnMark* own = own_.Find(mark);
    if (own == nullptr) member.early.Put({mark});
    if (own == nullptr || !Compare(peer, *own, mark)) return std::nullopt;
    return OutputPlace{own->slot, 0, mark.flow, mark.place};
  }
  // The oldest that it has not said yet.
  const uint64_t kept = frames_made_ < kFrames ? 1 : frames_made_ - kFrames + 1;
  for (uint64_t number = std::max({kept, first_frame_, member.first_frame}); number <= frames_made_;
       ++number) {
    OwnFrameMark& frame = frames_[number % kFrames];
    if (frame.content != mark.place || (frame.said_by >> peer & 1) != 0) continue;
    frame.said_by |= 1u << peer;
    return OutputPlace{0, 0, 0, number};
  }
  member.contents[member.next_content++ % kFrames] = mark.place;
  return std::nullopt;
}

bool Comparison::CanBeSaid(const OutputPlace& place) const {
  const OwnFrameMark& frame = frames_[place.place % kFrames];
  return place.flow != 0 || (frame.number == place.place && frame.content != 0);
}

bool Comparison::HasSaid(PeerId peer, uint64_t since, const OutputPlace& place) const {
  const Member& member = members_[peer];
  if (member.since != since || since == 0 || member.replaced) return false;
  if (place.flow != 0) {
    if (place.place == 0) return true;  // it tells of no byte
    const Agreed& agreed = member.agreed[place.slot];
    return agreed.flow == place.flow && agreed.place >= place.place;
  }
  const OwnFrameMark& frame = frames_[place.place % kFrames];
  return frame.number == place.place && (frame.said_by >> peer & 1) != 0;
}

}  // namespace falcon
