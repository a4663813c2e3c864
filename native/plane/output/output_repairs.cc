// The part of OutputCommit that tells when an active backup is to be repaired, and what it covers
// meanwhile.
#include "os/check.h"
#include "plane/output/output_commit.h"

namespace falcon {

Op OutputCommit::RepairGranted(PeerId peer) const {
  const Relied* one = Find(peer);
  const bool granted =
      one != nullptr && one->repairable && repairs_[peer].failed_since != one->since;
  return granted ? one->since : 0;
}

bool OutputCommit::NeedsRepair(PeerId peer, Nanoseconds now) const {
  const Relied* one = Find(peer);
  return one != nullptr && (comparison_.Differs(peer, one->since) || CannotMatch(*one, now) ||
                            (now >= OverdueAt() && LacksOldest(*one)));
}

void OutputCommit::RepairReplaces(PeerId peer, Op since) {
  Repair& repair = repairs_[peer];
  if (repair.held.since != since) repair.held = {since, 0, 0};
  repair.id = 0;
  backlogs_[peer] = {};
  comparison_.Replace(peer, since);
}

void OutputCommit::RepairCovers(PeerId peer, uint64_t covered, Op input) {
  FALCON_CHECK(covered <= held_.last());
  repairs_[peer].held.covered = covered;
  repairs_[peer].held.input = input;
  may_release_ = true;
}

void OutputCommit::RepairEnds(PeerId peer, uint64_t repair, uint64_t epoch,
                              uint64_t compared_frames) {
  repairs_[peer].id = repair;
  repairs_[peer].epoch = epoch;
  repairs_[peer].compared_frames = compared_frames;
}

void OutputCommit::RepairFailed(PeerId peer, Op since) {
  repairs_[peer].failed_since = since;
  comparison_.NotRepaired(peer, since);
  parts_.events->Emit(PlaneEvent::Kind::kOutputWaits);
}

void OutputCommit::TellRepaired(uint64_t repair, uint64_t epoch) {
  parts_.replication->SendMark(since_, {kRepairedMark, repair, epoch});
}

void OutputCommit::TakeRepairedMark(PeerId from, const MarkRecord& record) {
  const Repair& repair = repairs_[from];
  if (repair.id != 0 && record.mark.place == repair.id && record.mark.hash == repair.epoch)
    comparison_.Repaired(from, record.since, repair.compared_frames);
}

}  // namespace falcon
