// The words that replicas write into each other's memory: acknowledgements, heartbeats and their
// echoes, and how far their guests are.
#include <algorithm>
#include <atomic>
#include <cstring>
#include <utility>

#include "fabric/shared_copy.h"
#include "os/check.h"
#include "os/crc32c.h"
#include "plane/replication/quorum.h"
#include "plane/replication/replication.h"

namespace falcon {
namespace {

// A member that has said nothing for so long is not waited for.
constexpr Nanoseconds kSilence = 100 * kMillisecond;

uint32_t WordsChecksum(const PeerWords& words) {
  return Crc32c(std::as_bytes(std::span(&words, 1)).first(offsetof(PeerWords, checksum)));
}

}  // namespace

void Replication::ReadWords(PeerLink& peer) {
  const RegionLayout layout{options_.ring_bytes};
  std::byte* at = fabric_->region(0).data() + layout.WordsAt(peer.id);
  auto* sequence = reinterpret_cast<uint64_t*>(at + offsetof(PeerWords, sequence));
  const uint64_t seen = std::atomic_ref<uint64_t>(*sequence).load(std::memory_order_acquire);
  if (seen == peer.seen_sequence) return;
  PeerWords words;
  std::memcpy(&words, at, sizeof words);
  if (words.connection != peer.connection || words.checksum != WordsChecksum(words)) return;
  peer.seen_sequence = words.sequence;
  peer.words_at = clock_->Now();
  TakeWords(peer, words);
}

// Its words have told of the stream before: they were written first. Until then, what it had in an
// earlier view stands there.
int Replication::TakeAck(PeerLink& peer, Nanoseconds now) {
  if (role_ != PlaneRole::kLeading || !peer.up || !peer.feeding) return 0;
  const RegionLayout layout{options_.ring_bytes};
  const std::byte* at = fabric_->region(0).data() + layout.AckAt(peer.id);
  if (LoadSharedWord(at + offsetof(PeerAck, mark)) == peer.seen_ack) return 0;
  PeerAck ack;
  CopyFromShared(std::as_writable_bytes(std::span(&ack, 1)), at);
  if (ack.mark != AckMark(peer.connection, promised_view_, ack)) return 0;
  if (peer.feed_waits || peer.words.following_view != promised_view_) return 0;
  peer.seen_ack = ack.mark;
  peer.words_at = now;
  // Words that were posted before it may have been read first, and those behind it say no less.
  peer.words.durable_op = std::max(peer.words.durable_op, ack.durable_op);
  peer.entries_out.SetConsumed(ack.entries_consumed);
  return 1;
}

void Replication::TakeWords(PeerLink& peer, const PeerWords& words) {
  const bool same = words.following_view == peer.words.following_view;
  const Op acknowledged = same ? peer.words.durable_op : 0;
  peer.words = words;
  peer.words.durable_op = std::max(words.durable_op, acknowledged);
  peer.mail_out.SetConsumed(words.mail_consumed);
  if (role_ == PlaneRole::kLeading && peer.feeding && !peer.feed_waits &&
      words.following_view == peer.feed_view) {
    peer.entries_out.SetConsumed(words.entries_consumed);
  }
  TakeHeartbeat(peer, words.leading_view, words.heartbeat_round, words.stretch);
}

// A heartbeat is acknowledged only if it is of the very view that was promised: after promise(v) a
// lower primary's lease is never extended from here.
bool Replication::TakeHeartbeat(PeerLink& peer, View view, uint64_t round, uint16_t stretch) {
  if (view == 0 || view != promised_view_ || role_ == PlaneRole::kLeading) return false;
  if (heard_view_ == view && round <= heard_round_) return false;
  heard_view_ = view;
  heard_from_ = peer.id;
  heard_round_ = round;
  heard_stretch_ = std::max<uint16_t>(stretch, 1);
  heard_at_ = clock_->Now();
  peer.words_dirty = true;
  return true;
}

void Replication::MarkWords() {
  for (auto& peer : peers_) {
    if (peer != nullptr) peer->words_dirty = true;
  }
}

// Only the primary waits for it.
void Replication::MarkAck() {
  if (role_ == PlaneRole::kFollowing) peers_[primary_]->ack_dirty = true;
}

void Replication::PostWords() {
  const RegionLayout layout{options_.ring_bytes};
  for (auto& peer : peers_) {
    if (peer == nullptr || !peer->up) continue;
    const size_t slot = peer->words_sent % PeerLink::kWordsSlab;
    const bool dirty = peer->words_dirty || peer->ack_dirty;
    if (dirty && HasLeft(peer->id, peer->words_ticket[slot])) {
      std::span<const std::byte> piece;
      uint64_t at = layout.WordsAt(options_.self);
      if (peer->words_dirty) {
        FillWords(*peer, &peer->words_slab[slot]);
        piece = std::as_bytes(std::span(&peer->words_slab[slot], 1));
      } else {
        FillAck(*peer, &peer->ack_slab[slot]);
        piece = std::as_bytes(std::span(&peer->ack_slab[slot], 1));
        at = layout.AckAt(options_.self);
      }
      if (fabric_->Write(peer->id, {0, at}, std::span(&piece, 1)).ok()) {
        peer->words_ticket[slot] = fabric_->Posted(peer->id);
        ++peer->words_sent;
        peer->unreported_bytes = 0;
        if (peer->words_dirty) peer->unreported_mail = 0;
        peer->words_dirty = peer->ack_dirty = false;
        peer->wrote = true;
      }
    }
  }
  RingPeers();
}

void Replication::RingPeers() {
  for (auto& peer : peers_) {
    if (peer == nullptr || !peer->up || !peer->wrote) continue;
    fabric_->Ring(peer->id);
    peer->wrote = false;
  }
}

void Replication::FillWords(const PeerLink& peer, PeerWords* words) const {
  *words = {};
  words->connection = peer.connection;
  words->sequence = peer.words_sent + 1;
  if (role_ == PlaneRole::kLeading) {
    words->leading_view = promised_view_;
    words->heartbeat_round = round_;
    words->stretch = stretch_;
    words->commit_op = commit_op_;
  }
  if (role_ == PlaneRole::kFollowing && primary_ == peer.id) {
    words->following_view = promised_view_;
    words->durable_op = durable_op_;
    words->entries_consumed = peer.entries_in.consumed();
  }
  if (heard_from_ == peer.id && heard_view_ == promised_view_) {
    words->echo_view = heard_view_;
    words->echo_round = heard_round_;
    words->stretch = heard_stretch_;
  }
  words->mail_consumed = peer.mail_in.consumed();
  words->delivered_op = paced_op_;
  words->awaits = defers_ ? Awaits::kBackups : Awaits::kCommits;
  if (witness_ && role_ != PlaneRole::kLeading) words->awaits = Awaits::kNothing;
  words->checksum = WordsChecksum(*words);
}

void Replication::FillAck(const PeerLink& peer, PeerAck* ack) const {
  FALCON_CHECK(role_ == PlaneRole::kFollowing && primary_ == peer.id);
  ack->durable_op = durable_op_;
  ack->entries_consumed = peer.entries_in.consumed();
  ack->mark = AckMark(peer.connection, promised_view_, *ack);
}

Awaits Replication::PrimaryAwaits() const {
  if (role_ != PlaneRole::kFollowing) return Awaits::kUnsaid;
  const PeerWords& words = peers_[primary_]->words;
  return words.leading_view == promised_view_ ? words.awaits : Awaits::kUnsaid;
}

void Replication::TellRound(uint64_t round, uint32_t stretch, Nanoseconds witness_rest) {
  FALCON_CHECK(std::in_range<uint16_t>(stretch));
  const Nanoseconds now = clock_->Now();
  const bool spares_witnesses = now - witness_round_at_ < witness_rest && stretch == stretch_ &&
                                AcknowledgedRound(stretch) == round_;
  round_ = round;
  stretch_ = static_cast<uint16_t>(stretch);
  for (auto& peer : peers_) {
    if (peer != nullptr && !(spares_witnesses && peer->IsWitness())) peer->words_dirty = true;
  }
  RepeatRound();
  if (spares_witnesses) return;
  witness_round_ = round;
  witness_round_at_ = now;
}

uint64_t Replication::AcknowledgedRound(uint32_t stretch) const {
  std::array<uint64_t, kMaxMembers> echoed{};
  for (PeerId i = 0; i < members(); ++i) {
    if (!Votes(i)) continue;
    const PeerLink* peer = peers_[i].get();
    if (peer == nullptr) {
      echoed[i] = round_;
    } else if (peer->up) {
      const Echo in_words{peer->words.echo_view, peer->words.echo_round, peer->words.stretch};
      for (const Echo& echo : {in_words, peer->side_echo}) {
        if (echo.view == promised_view_ && std::max<uint32_t>(echo.stretch, 1) >= stretch)
          echoed[i] = std::max(echoed[i], std::min(echo.round, round_));
      }
    }
  }
  return ReachedBy(echoed, members(), quorum_);
}

std::optional<Op> Replication::DeliveredBy(PeerId member, Nanoseconds now) const {
  const PeerLink* peer = peers_[member].get();
  if (peer == nullptr || !peer->up || !peer->feeding || now - peer->words_at > kSilence ||
      peer->words.following_view != promised_view_)
    return std::nullopt;
  return peer->words.delivered_op;
}

}  // namespace falcon
