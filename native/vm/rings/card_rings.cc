#include "vm/rings/card_rings.h"

#include <algorithm>
#include <cstring>
#include <limits>

namespace falcon {

void CardConsumer::Attach(const VmRings& rings, int ring) {
  cards_.clear();
  at_ = 0;
  for (const VmRings* card = &rings; card != nullptr; card = card->next())
    cards_.emplace_back().Attach(*card, ring, card->to_guest_fd());
  copy_.resize(FALCON_FRAME_MAX_BYTES);
}

// In place, QEMU could change a field between its check and its use.
Frame CardConsumer::Front() {
  for (size_t empty = 0; empty < cards_.size();) {
    const Frame frame = cards_[at_].Front();
    if (frame.empty()) {
      at_ = (at_ + 1) % cards_.size();
      ++empty;
      continue;
    }
    // Only this side says which card a frame is of.
    const bool has_type = frame.size() >= kEthernetHeaderBytes;
    if (at_ == 0) {
      std::memcpy(copy_.data(), frame.data(), frame.size());
      if (!has_type || Load16(copy_, kMacsBytes) != kEtherCard)
        return Frame(copy_).first(frame.size());
    } else if (has_type && frame.size() + kCardTagBytes <= copy_.size()) {
      const Frame tagged = TagFrame(frame, at_, copy_);
      if (Load16(tagged, kMacsBytes + kCardTagBytes) != kEtherCard) return tagged;
    }
    cards_[at_].Pop();
  }
  return {};
}

void CardConsumer::Pop() {
  cards_[at_].Pop();
  at_ = (at_ + 1) % cards_.size();
}

bool CardConsumer::HasData() const { return std::ranges::any_of(cards_, &RingConsumer::HasData); }

void CardConsumer::StopAt(std::span<const uint64_t> positions) {
  for (size_t card = 0; card < cards_.size(); ++card)
    cards_[card].StopAt(positions.empty() ? UINT64_MAX : positions[card]);
}

void CardConsumer::Release() { std::ranges::for_each(cards_, &RingConsumer::Release); }

bool CardConsumer::WaitForData() {
  bool some = false;
  for (RingConsumer& card : cards_) some = card.WaitForData() || some;
  return some;
}

void CardConsumer::StopWaiting() { std::ranges::for_each(cards_, &RingConsumer::StopWaiting); }

bool CardConsumer::corrupt() const { return std::ranges::any_of(cards_, &RingConsumer::corrupt); }

void CardProducer::Attach(const VmRings& rings, int ring) {
  cards_.clear();
  for (const VmRings* card = &rings; card != nullptr; card = card->next())
    cards_.emplace_back().ring.Attach(*card, ring, card->to_guest_fd());
  if (cards_.size() > 1) untagged_.resize(FALCON_FRAME_MAX_BYTES);
  GoOn(now_);
}

bool CardProducer::Push(Frame frame) {
  const size_t number = CardOf(frame);
  const bool merges = in_burst_ && number < cards_.size() && !cards_[number].IsFull();
  if (merges && acks_.Add(frame)) return true;
  EndAckRun();
  return (merges && acks_.Add(frame)) || PushNow(frame);
}

// There was room when the ACK was kept, and no other frame has been pushed since.
void CardProducer::EndAckRun() {
  const Frame ack = acks_.Take();
  if (!ack.empty()) static_cast<void>(PushNow(ack));
}

bool CardProducer::PushNow(Frame frame) {
  const size_t number = CardOf(frame);
  if (number >= cards_.size()) return false;
  Card& card = cards_[number];
  if (card.deaf && card.IsFull()) return false;
  if (card.ring.Empty()) card.since = now_;
  if (number == 0) return card.ring.Push(frame);
  const auto [macs, rest] = AroundTag(frame);
  std::memcpy(untagged_.data(), macs.data(), macs.size());
  std::memcpy(untagged_.data() + macs.size(), rest.data(), rest.size());
  return card.ring.Push(Frame(untagged_).first(macs.size() + rest.size()));
}

void CardProducer::Look(Nanoseconds now) {
  now_ = now;
  // The rings' heads are in the guest's cache lines.
  if (cards_.size() == 1 && now < next_look_) return;
  next_look_ = now + kMillisecond;
  for (Card& card : cards_) {
    const uint64_t taken = card.ring.taken();
    if (taken != card.taken) card.took_at = now;
    if (taken != card.taken || card.ring.Empty()) {
      card.since = now;
      card.deaf = false;
    }
    card.taken = taken;
  }
  Nanoseconds took_at = 0;
  for (const Card& card : cards_) took_at = std::max(took_at, card.took_at);
  const auto stuck = [now](const Card& card) { return now - card.since >= kDeaf; };
  for (Card& card : cards_) {
    const bool others_take = took_at > card.since + kDeaf / 2;
    if (stuck(card) && (others_take || now - card.since >= kDeafAlone)) card.deaf = true;
  }
}

void CardProducer::GoOn(Nanoseconds now) {
  for (Card& card : cards_) card.since = now;
}

bool CardProducer::IsFull() const {
  return std::ranges::any_of(cards_, [](const Card& card) { return !card.deaf && card.IsFull(); });
}

bool CardProducer::WaitForRoom() {
  for (Card& card : cards_) (void)card.ring.WaitForSpace(kRoomBytes);
  return !IsFull();
}

bool CardProducer::Empty() const {
  return std::ranges::all_of(cards_, [this](const Card& card) {
    return card.deaf || card.ring.Empty() || now_ - card.since >= kDeaf;
  });
}

Nanoseconds CardProducer::NextLook(Nanoseconds now) const {
  Nanoseconds next = std::numeric_limits<Nanoseconds>::max();
  for (const Card& card : cards_) {
    if (!card.deaf && !card.ring.Empty()) next = std::min(next, card.since + kDeaf);
  }
  // One that is overdue and still waited for is so because all are.
  return next <= now ? now + kDeaf : next;
}

void CardProducer::Ring() {
  EndAckRun();
  in_burst_ = false;
  for (Card& card : cards_) card.ring.Ring();
}

bool CardProducer::CopyWaiting(std::vector<std::byte>* frames,
                               std::span<const uint64_t> from) const {
  std::vector<std::byte> own;
  std::vector<std::byte> tagged;
  for (size_t card = 0; card < cards_.size(); ++card) {
    const auto head = from.empty() ? std::nullopt : std::optional(from[card]);
    if (card == 0) {
      if (!cards_[card].ring.CopyWaiting(frames, head)) return false;
      continue;
    }
    own.clear();
    if (!cards_[card].ring.CopyWaiting(&own, head)) return false;
    tagged.resize(own.size() + kCardTagBytes);
    for (auto rest = std::span<const std::byte>(own); !rest.empty();) {
      uint32_t length = 0;
      std::memcpy(&length, rest.data(), sizeof length);
      if (length < kMacsBytes) return false;  // QEMU has overwritten it
      const Frame frame = TagFrame(rest.subspan(sizeof length, length), card, tagged);
      const auto bytes = static_cast<uint32_t>(frame.size());
      const auto* header = reinterpret_cast<const std::byte*>(&bytes);
      frames->insert(frames->end(), header, header + sizeof bytes);
      frames->insert(frames->end(), frame.begin(), frame.end());
      rest = rest.subspan(sizeof length + length);
    }
  }
  return true;
}

uint64_t CardProducer::doorbells() const {
  uint64_t all = 0;
  for (const Card& card : cards_) all += card.ring.doorbells();
  return all;
}

}  // namespace falcon
