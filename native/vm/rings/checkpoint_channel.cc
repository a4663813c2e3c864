#include "vm/rings/checkpoint_channel.h"

#include <sys/mman.h>

#include <algorithm>
#include <atomic>
#include <cstring>
#include <utility>

#include "os/check.h"

namespace falcon {
namespace {

template <typename T>
T Load(T& word) {
  return std::atomic_ref<T>(word).load(std::memory_order_acquire);
}

void Store(uint64_t& word, uint64_t value) {
  std::atomic_ref<uint64_t>(word).store(value, std::memory_order_release);
}

}  // namespace

void CheckpointChannel::Attach(const VmRings* rings) {
  rings_ = rings;
  requested_ = 0;
  outstanding_ = offered_ = large_frames_ = direct_input_ = holds_disks_ = false;
}

bool CheckpointChannel::supported() const {
  return size().budget > 0 && Load(rings_->checkpoint()->version) == FALCON_CHECKPOINT_VERSION;
}

bool CheckpointChannel::under_pressure() const { return Load(rings_->checkpoint()->pressure) != 0; }

void CheckpointChannel::SetStream(uint64_t stream) {
  Store(rings_->checkpoint()->stream, stream);
  RingDoorbell(rings_->to_guest_fd());
}

void CheckpointChannel::AllowLargeFrames(bool allowed) {
  if (std::exchange(large_frames_, allowed) == allowed) return;
  for (const VmRings* card = rings_; card != nullptr; card = card->next())
    Store(card->checkpoint()->large_frames, allowed ? 1 : 0);
}

bool CheckpointChannel::TakesLargeFrames(size_t card) const {
  const VmRings* rings = rings_;
  for (; rings != nullptr && card > 0; --card) rings = rings->next();
  return rings != nullptr && Load(rings->checkpoint()->takes_large_frames) == 1;
}

void CheckpointChannel::AllowDirectInput(const CardMacs* macs) {
  if (std::exchange(direct_input_, macs != nullptr) == (macs != nullptr)) return;
  size_t number = 0;
  for (const VmRings* card = rings_; card != nullptr; card = card->next(), ++number) {
    uint64_t mac = 0;
    if (macs != nullptr && number < macs->count())
      std::memcpy(&mac, macs->OfCard(number).data(), sizeof(Mac));
    Store(card->checkpoint()->direct_mac, mac);
  }
}

void CheckpointChannel::LimitPages(size_t pages) { Store(rings_->checkpoint()->page_limit, pages); }

void CheckpointChannel::HoldDisks(bool hold) {
  if (std::exchange(holds_disks_, hold) == hold) return;
  Store(rings_->checkpoint()->hold_disks, hold ? 1 : 0);
  RingDoorbell(rings_->to_guest_fd());
}

void CheckpointChannel::EndWait() {
  if (std::atomic_ref(rings_->checkpoint()->wait_us).exchange(0) != 0)
    RingDoorbell(rings_->to_guest_fd());
}

void CheckpointChannel::FillIn(const CheckpointRequest& request) {
  FALCON_CHECK(!outstanding_ && !offered_);
  FalconCheckpoint& shared = *rings_->checkpoint();
  shared.wait_us = static_cast<uint32_t>(request.wait / kMicrosecond);
  shared.all_devices = request.all_devices ? 1 : 0;
  shared.zero_ranges = 1;
  shared.keep_writable = request.keep_writable ? 1 : 0;
}

void CheckpointChannel::Request(const CheckpointRequest& request) {
  FillIn(request);
  Store(rings_->checkpoint()->requested, ++requested_);
  outstanding_ = true;
  RingDoorbell(rings_->to_guest_fd());
}

void CheckpointChannel::Offer(uint64_t occasions, const CheckpointRequest& request) {
  FillIn(request);
  Store(rings_->checkpoint()->offer, occasions);
  offered_ = true;
}

bool CheckpointChannel::Withdraw() {
  if (!std::exchange(offered_, false)) return false;
  outstanding_ = std::atomic_ref(rings_->checkpoint()->offer).exchange(0) == 0;
  if (outstanding_) ++requested_;
  return outstanding_;
}

bool CheckpointChannel::Answered() const {
  if (!outstanding_ && !offered_) return false;
  return Load(rings_->checkpoint()->completed) == requested_ + (offered_ ? 1 : 0);
}

void CheckpointChannel::Take(Checkpoint* checkpoint) {
  outstanding_ = false;
  FalconCheckpoint& shared = *rings_->checkpoint();
  const uint64_t pages = Load(shared.pages);
  checkpoint->status = Load(shared.status);
  checkpoint->pages.clear();
  if (checkpoint->status != FALCON_CHECKPOINT_TAKEN) return;
  if (pages > size().capacity()) {
    checkpoint->status = FALCON_CHECKPOINT_FAILED;
    return;
  }
  checkpoint->device_bytes = Load(shared.device_bytes);
  checkpoint->pause = static_cast<Nanoseconds>(std::min<uint64_t>(Load(shared.pause_ns), kSecond));
  checkpoint->unflushed = Load(shared.unflushed) == 1;
  checkpoint->flushing = Load(shared.flushing) == 1;
  checkpoint->pages.assign(rings_->staged_numbers(), rings_->staged_numbers() + pages);
  checkpoint->contents = rings_->staged_contents();
  checkpoint->deliver_heads.clear();
  checkpoint->egress_tails.clear();
  for (const VmRings* card = rings_; card != nullptr; card = card->next()) {
    checkpoint->deliver_heads.push_back(Load(card->checkpoint()->deliver_head));
    checkpoint->egress_tails.push_back(Load(card->checkpoint()->egress_tail));
  }
}

void CheckpointChannel::FreeOvershoot(size_t first, size_t end) {
  constexpr size_t kPage = FALCON_CHECKPOINT_PAGE_BYTES;
  first = std::max(first, size().budget);
  if (first >= end) return;
  madvise(rings_->staged_contents() + first * kPage, (end - first) * kPage, MADV_REMOVE);
}

}  // namespace falcon
