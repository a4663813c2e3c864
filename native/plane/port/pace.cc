#include "plane/port/pace.h"

#include <algorithm>
#include <utility>

namespace falcon {

void Pace::Begin(Op last, Nanoseconds now) {
  *this = {};
  samples_[0] = {last, now};
  count_ = 1;
}

void Pace::Proposed(Op last, Nanoseconds now) {
  const Sample& newest = samples_[(first_ + count_ - 1) % kSamples];
  if (count_ > 0 && (newest.op >= last || now - newest.at < kApart)) return;
  if (count_ == kSamples) {
    first_ = (first_ + 1) % kSamples;
    --count_;
  }
  samples_[(first_ + count_++) % kSamples] = {last, now};
}

void Pace::ProposedDatagram(Op op) {
  datagrams_[oldest_datagram_] = op;
  oldest_datagram_ = (oldest_datagram_ + 1) % kQueuedDatagrams;
}

bool Pace::HasQueued(size_t count, Op delivered) const {
  return datagrams_[(oldest_datagram_ + kQueuedDatagrams - count) % kQueuedDatagrams] > delivered;
}

bool Pace::DropsDatagram(Op delivered, size_t untaken) const {
  if (datagrams_wait_) return true;
  if (short_queue_ == 0) return HasQueued(kQueuedDatagrams, delivered);
  return untaken >= short_queue_ || HasQueued(short_queue_ - untaken, delivered);
}

void Pace::DroppedDatagram(Op delivered, Nanoseconds now) {
  if (short_queue_ != 0 || !HasQueued(kQueuedDatagrams, delivered)) return;
  if (now - std::exchange(overflowed_at_, now) > kOverload / 2) overflows_since_ = now;
  if (now - overflows_since_ < kOverload) return;
  const auto wait = static_cast<size_t>(std::max(WaitBehind(delivered, now), kShortWait));
  short_queue_ = std::max(kQueuedDatagrams * kShortWait / wait, kShortLeast);
}

// Samples grow in both numbers. What was proposed between two of them is as old as the later one.
Nanoseconds Pace::WaitBehind(Op delivered, Nanoseconds now) const {
  size_t low = 0, high = count_;
  while (low < high) {
    const size_t middle = (low + high) / 2;
    if (samples_[(first_ + middle) % kSamples].op > delivered) {
      high = middle;
    } else {
      low = middle + 1;
    }
  }
  return low == count_ ? 0 : now - samples_[(first_ + low) % kSamples].at;
}

void Pace::Look(PeerId member, std::optional<Op> delivered, bool own, Nanoseconds now, bool spare) {
  if (now - overflowed_at_ >= kShortFor) short_queue_ = 0;
  Member& one = members_[member];
  if (!delivered.has_value()) {
    one = {};
    return;
  }
  const Nanoseconds wait = WaitBehind(*delivered, now);
  one.heard = true;
  if (own || wait <= kLevel) one.excused = false;
  if (!spare && !one.excused && wait > (own ? kDatagramWait : kDatagramWaitOthers))
    found_datagrams_wait_ = true;
  if (wait <= kInputWait || one.excused) {
    one.holds_since = 0;
    return;
  }
  if (one.holds_since == 0) one.holds_since = now;
  // For its own guest a primary waits as long as it takes: nobody else answers.
  one.excused = !own && now - one.holds_since > kPatience;
  found_input_waits_ = found_input_waits_ || (!spare && !one.excused);
}

void Pace::Judge() {
  datagrams_wait_ = found_datagrams_wait_;
  input_waits_ = found_input_waits_;
  found_datagrams_wait_ = found_input_waits_ = false;
}

}  // namespace falcon
