#include "plane/output/held_output.h"

#include <algorithm>
#include <bit>
#include <cstring>
#include <numeric>

#include "vm/packet/large_frame.h"

namespace falcon {

bool HeldOutput::Take(Frame frame, Nanoseconds now, const OutputPlace& place, Op input) {
  ++last_;
  if (head_ == tail_ && last_ <= until_) {
    ++waits_[0];
    return true;
  }
  const uint64_t size = memory_.bytes().size();
  const uint64_t needed = (sizeof(Header) + frame.size() + kAlign - 1) & ~(kAlign - 1);
  const uint64_t to_end = size - PlaceOf(tail_);
  const uint64_t skipped = to_end < needed ? to_end : 0;
  if (tail_ - head_ + skipped + needed > size) {
    ++dropped_;
    return false;
  }
  if (skipped >= sizeof(Header)) std::memset(memory_.data() + PlaceOf(tail_), 0, sizeof(Header));
  tail_ += skipped;
  const Header header{last_, now, frame.size(), place, input, 0};
  std::byte* at = memory_.data() + PlaceOf(tail_);
  std::memcpy(at, &header, sizeof header);
  std::memcpy(at + sizeof header, frame.data(), frame.size());
  tail_ += needed;
  head_ = SkipUnused(head_);
  return false;
}

uint64_t HeldOutput::Hold() {
  until_ = std::min(until_, last_);
  return last_;
}

void HeldOutput::Release(uint64_t until) { until_ = std::max(until_, until); }

Frame HeldOutput::Front() const {
  if (head_ == tail_) return {};
  const Header header = HeaderAt(head_);
  if (header.number > until_) return {};
  return {memory_.data() + PlaceOf(head_) + sizeof header, header.bytes};
}

bool HeldOutput::Next(uint64_t* at, Waiting* waiting) const {
  for (uint64_t position = SkipUnused(*at); position != tail_; position = SkipUnused(*at)) {
    const Header header = HeaderAt(position);
    *at = Behind(position, header);
    if (header.has_left != 0) continue;
    const std::byte* bytes = memory_.data() + PlaceOf(position) + sizeof header;
    *waiting = {position, header.number, header.place, header.input, {bytes, header.bytes}};
    return true;
  }
  return false;
}

void HeldOutput::Remove(uint64_t position, Nanoseconds now) {
  Header header = HeaderAt(position);
  const auto waited = static_cast<uint64_t>(std::max<Nanoseconds>(now - header.at, 0) / 1000);
  const size_t segments =
      SegmentsOf({memory_.data() + PlaceOf(position) + sizeof header, header.bytes});
  waits_[std::min<size_t>(static_cast<size_t>(std::bit_width(waited)), kWaits - 1)] += segments;
  waited_ += static_cast<Nanoseconds>(segments) * std::max<Nanoseconds>(now - header.at, 0);
  header.has_left = 1;
  std::memcpy(memory_.data() + PlaceOf(position), &header, sizeof header);
  for (; head_ != tail_ && HeaderAt(head_).has_left != 0; head_ = SkipUnused(head_))
    head_ = Behind(head_, HeaderAt(head_));
}

uint64_t HeldOutput::WaitedAtMost(std::span<const uint64_t> waits, double part) {
  const uint64_t all = std::accumulate(waits.begin(), waits.end(), uint64_t{0});
  const auto wanted = static_cast<uint64_t>(static_cast<double>(all) * part);
  uint64_t seen = 0;
  for (size_t i = 0; i < waits.size(); ++i) {
    seen += waits[i];
    if (seen > wanted) return i == 0 ? 0 : uint64_t{1} << i;
  }
  return 0;
}

void HeldOutput::Clear() {
  head_ = tail_;
  until_ = last_;
}

HeldOutput::Header HeldOutput::HeaderAt(uint64_t position) const {
  Header header{};
  std::memcpy(&header, memory_.data() + PlaceOf(position), sizeof header);
  return header;
}

uint64_t HeldOutput::Behind(uint64_t position, const Header& header) const {
  return position + ((sizeof header + header.bytes + kAlign - 1) & ~(kAlign - 1));
}

// A frame that did not fit before the end of the buffer stands at its beginning.
uint64_t HeldOutput::SkipUnused(uint64_t position) const {
  if (position == tail_) return position;
  const uint64_t to_end = memory_.bytes().size() - PlaceOf(position);
  return to_end < sizeof(Header) || HeaderAt(position).bytes == 0 ? position + to_end : position;
}

}  // namespace falcon
