// Connections to the other members, and mail over them.
#include "os/check.h"
#include "plane/replication/replication.h"

namespace falcon {

Status Replication::Connect(PeerId id, uint64_t connection, std::string_view descriptor) {
  FALCON_CHECK(id < peers_.size() && peers_[id] != nullptr);
  Disconnect(id);
  PeerLink& peer = *peers_[id];
  ++peer.generation;
  if (Status s = fabric_->Connect(id, connection, descriptor); !s.ok()) {
    StreamBroken(id, s);
    return s;
  }
  const RegionLayout layout{options_.ring_bytes};
  const auto region = fabric_->region(0);
  peer.connection = connection;
  peer.up = true;
  peer.words = {};
  peer.words_at = 0;
  peer.seen_sequence = 0;
  peer.seen_ack = 0;
  peer.words_ticket.fill(0);
  peer.words_sent = 0;
  peer.words_dirty = true;
  peer.mail_ticket.fill(0);
  peer.sent_head = peer.sent_tail = 0;
  peer.disk_ticket = 0;
  peer.feed_view = 0;
  peer.mail_out.Reset(connection, kMailStream, kMailboxBytes, {0, layout.MailboxAt(options_.self)});
  peer.mail_in.Reset(connection, kMailStream, region.subspan(layout.MailboxAt(id), kMailboxBytes));
  if (options_.flows.compared) {
    peer.marks_out.Reset(connection, {0, layout.MarksAt(options_.self)});
    peer.marks_in.Reset(connection, region.subspan(layout.MarksAt(id), kMarkRingBytes));
  }
  return Ok();
}

void Replication::NotConnected(PeerId id, const Status& why) {
  FALCON_CHECK(id < peers_.size() && peers_[id] != nullptr && !why.ok());
  Disconnect(id);
  ++peers_[id]->generation;
  StreamBroken(id, why);
}

void Replication::Disconnect(PeerId id) {
  FALCON_CHECK(id < peers_.size() && peers_[id] != nullptr);
  PeerLink& peer = *peers_[id];
  fabric_->Disconnect(id);
  peer.up = false;
  peer.feeding = false;
  peer.sent_head = peer.sent_tail = 0;  // the fabric sends nothing any more
  peer.connection = 0;
  peer.words = {};
  peer.side_echo = {};
  if (role_ == PlaneRole::kFollowing && primary_ == id) BecomeIdle();
}

void Replication::StreamBroken(PeerId id, const Status& why) {
  PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kStreamBroken);
  event.peer = id;
  event.op = peers_[id]->generation;
  event.bytes = PlaneEvents::TextOf(why);
  Disconnect(id);
}

bool Replication::SendMail(PeerId id, std::span<const std::byte> message) {
  FALCON_CHECK(id < peers_.size() && peers_[id] != nullptr && !message.empty());
  PeerLink& peer = *peers_[id];
  const size_t slot = peer.mail_next % PeerLink::kMailSlots;
  if (!peer.up || peer.mail_ticket[slot] > fabric_->Completed(id)) {
    ++mail_dropped_;
    return false;
  }
  peer.mail_slots[slot].assign(message.begin(), message.end());
  if (!peer.mail_out.Post(*fabric_, id, peer.mail_slots[slot]).ok()) {
    ++mail_dropped_;
    return false;
  }
  peer.mail_ticket[slot] = fabric_->Posted(id);
  ++peer.mail_next;
  peer.wrote = true;
  // Before the places run out: what finds none is dropped.
  const size_t ahead = (peer.mail_next + PeerLink::kMailSlots / 2) % PeerLink::kMailSlots;
  static_cast<void>(HasLeft(id, peer.mail_ticket[ahead]));
  return true;
}

int Replication::ReadMail(PeerLink& peer) {
  int taken = 0;
  while (taken < 16 && peer.mail_in.NextInto(&peer.mail_buffer)) {
    PlaneEvent& event = events_->Emit(PlaneEvent::Kind::kMail);
    event.peer = peer.id;
    event.op = peer.generation;
    event.bytes = peer.mail_buffer;
    peer.unreported_mail += peer.mail_buffer.size();
    if (peer.unreported_mail >= PeerLink::kUnreportedMailMost) peer.words_dirty = true;
    ++taken;
  }
  return taken;
}

void Replication::SendMark(uint64_t since, const OutputMark& mark) {
  PeerLink* peer = role_ == PlaneRole::kFollowing ? peers_[primary_].get() : nullptr;
  if (peer != nullptr && peer->up) peer->marks_out.Add(*fabric_, primary_, since, mark);
}

int Replication::PostMarks() {
  PeerLink* peer = role_ == PlaneRole::kFollowing ? peers_[primary_].get() : nullptr;
  if (peer == nullptr || !peer->up || !peer->marks_out.waits()) return 0;
  const size_t posted = peer->marks_out.Post(fabric_, primary_);
  peer->wrote = peer->wrote || posted > 0;
  return posted > 0 ? 1 : 0;
}

uint64_t Replication::listener() const {
  const bool follows = role_ == PlaneRole::kFollowing;
  return MarkKey(promised_view_, follows ? 1 + peers_[primary_]->generation : 0);
}

bool Replication::NextMark(PeerId* from, MarkRecord* record) {
  for (auto& peer : peers_) {
    if (peer == nullptr || !peer->up || !peer->marks_in.Next(record)) continue;
    *from = peer->id;
    return true;
  }
  return false;
}

// True if nothing is sent any more from where the post with this ticket was made; else it will
// soon be.
bool Replication::HasLeft(PeerId peer, uint64_t ticket) {
  if (fabric_->Completed(peer) >= ticket) return true;
  fabric_->RequestCompletion(peer);
  return false;
}

}  // namespace falcon
