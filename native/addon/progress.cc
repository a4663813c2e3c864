// The snapshot as the numbers that kProgressFields names.
#include <algorithm>
#include <iterator>
#include <numeric>

#include "addon/convert.h"
#include "os/check.h"

namespace falcon::addon {

void FillProgress(const PlaneSnapshot& s, std::span<double> out) {
  FALCON_CHECK(out.size() == kProgressFields.size() + 4 * kMaxMembers);
  const auto number = [](auto value) { return static_cast<double>(value); };
  const auto& [older, newer] = s.stream.lineage;
  const double values[] = {number(s.role),
                           number(s.promised_view),
                           number(s.last_op),
                           number(s.durable_op),
                           number(s.commit_op),
                           number(s.delivered_op),
                           number(s.lease_end),
                           s.gate_open    ? 2.0
                           : s.gate_armed ? 1.0
                                          : 0.0,
                           number(s.heard_view),
                           number(s.heard_from),
                           number(s.heard_at),
                           number(s.guest),
                           number(s.base.op),
                           number(s.base.view),
                           number(s.base.checksum),
                           number(s.committed.view),
                           number(s.committed.checksum),
                           number(s.frames_heard),
                           number(s.flows.frames_from_guest),
                           s.behind ? 1.0 : 0.0,
                           number(s.held_since),
                           number(s.held_rule),
                           number(s.held_differing),
                           number(s.backlog.fed),
                           number(s.backlog.current),
                           number(s.flows.asked_since),
                           number(s.flows.refuses_since),
                           s.forced ? 1.0 : 0.0,
                           number(s.voters),
                           number(std::reduce(s.held_waits.begin(), s.held_waits.end())),
                           number(s.held_waited),
                           number(s.stream.takes_checkpoints),
                           number(s.stream.supported),
                           number(s.stream.fed),
                           number(s.stream.current),
                           number(s.stream.continued),
                           number(s.stream.view_start),
                           number(s.stream.must_replay),
                           number(s.stream.disks_hang),
                           number(s.stream.unflushed),
                           number(s.stream.requested_at),
                           number(s.stream.written_until),
                           number(s.stream.totals.epochs),
                           number(s.stream.totals.pages),
                           number(s.stream.totals.bytes),
                           number(s.stream.totals.pause),
                           number(older.id),
                           number(older.first),
                           number(older.last),
                           number(newer.id),
                           number(newer.first),
                           number(newer.last),
                           number(s.heard_stretch),
                           number(s.lan.answered_at),
                           number(s.lan.input_waits),
                           number(s.wal_fault),
                           s.wal.written_segments,
                           number(s.due_op)};
  static_assert(std::size(values) == kProgressFields.size());
  double* at = std::copy(std::begin(values), std::end(values), out.data());
  for (size_t i = 0; i < kMaxMembers; ++i) *at++ = s.acks[i] ? number(s.acked[i]) : -1.0;
  for (const Nanoseconds words : s.words_at) *at++ = number(words);
  for (const Nanoseconds beacon : s.lan.heard_at) *at++ = number(beacon);
  for (const Nanoseconds lag : s.lag) *at++ = number(lag);
}

}  // namespace falcon::addon
