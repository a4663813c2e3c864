#include "sim/native/sim_checkpoints.h"

#include <algorithm>
#include <cstring>
#include <string_view>
#include <utility>

#include "pages/page_set.h"

namespace falcon::addon {
namespace {

// One request in so many meets a busy main loop.
constexpr uint64_t kSlowEvery = 16;
constexpr uint64_t kSlowUs = 6000;
constexpr uint64_t kPauseNsMax = 500'000;
constexpr uint64_t kResizeEvery = 32;
// Of a state with one nameless device, in the format of falcon-save-state. As test/sim/guest.ts.
constexpr std::string_view kMagic = "FALCVMST";
constexpr size_t kDeviceCountAt = 40;
constexpr size_t kHeadBytes = 56;

}  // namespace

SimCheckpoints::SimCheckpoints(VmRings* rings, uint64_t seed)
    : rings_(rings), shared_(rings->checkpoint()), random_(seed) {
  shared_->version = FALCON_CHECKPOINT_VERSION;
}

void SimCheckpoints::FollowStream() {
  if (std::exchange(stream_, shared_->stream) != shared_->stream) collected_.clear();
}

void SimCheckpoints::Collected(const Pages& pages) {
  FollowStream();
  if (streaming()) collected_.insert(pages.begin(), pages.end());
}

SimCheckpoints::Pages SimCheckpoints::WithCollected(Pages dirty) {
  FollowStream();
  dirty.insert(collected_.begin(), collected_.end());
  return dirty;
}

bool SimCheckpoints::Throttle(size_t dirty_pages) {
  shared_->pressure = streaming() && dirty_pages >= shared_->budget / 8 ? 1 : 0;
  return streaming() && dirty_pages >= shared_->budget / 2;
}

void SimCheckpoints::AcceptOffer(bool flushed) {
  const uint64_t tail = rings_->shm()->ring[FALCON_RING_EGRESS].tail;
  const uint64_t occasions = (std::exchange(egress_tail_, tail) != tail ? FALCON_OFFER_OUTPUT : 0) |
                             (flushed ? FALCON_OFFER_FLUSH : 0);
  if ((shared_->offer & occasions) == 0 || random_() % 2 == 0) return;
  shared_->offer = 0;
  ++shared_->requested;
}

bool SimCheckpoints::IsDue(Nanoseconds now) {
  if (!requested()) return false;
  if (due_at_ == 0) {
    uint64_t delay_us = random_() % 2 == 0 ? 0 : random_() % (shared_->wait_us + 1);
    if (random_() % kSlowEvery == 0) delay_us += random_() % kSlowUs;
    due_at_ = now + static_cast<Nanoseconds>(delay_us) * kMicrosecond;
  }
  return now >= due_at_;
}

bool SimCheckpoints::Fits(size_t pages) const {
  return pages + kDevicePagesMax <= shared_->capacity;
}

bool SimCheckpoints::KeepsWritable(size_t pages) const {
  return shared_->keep_writable != 0 && pages < shared_->budget / 8;
}

void SimCheckpoints::Answer(uint32_t status) {
  shared_->status = status;
  shared_->completed = shared_->requested;
  due_at_ = 0;
}

void SimCheckpoints::Take(const Pages& pages, bool flushed, bool device_removed,
                          const PageReader& read) {
  shared_->pages = 0;
  shared_->unflushed = flushed ? 0 : 1;
  ChangeDevices(device_removed);
  StageDevices();
  std::vector<size_t> order(pages.begin(), pages.end());
  std::ranges::shuffle(order, random_);
  for (const size_t page : order) read(page, Stage(page));
  collected_.clear();
  shared_->device_bytes = devices_.size();
  shared_->pause_ns = random_() % kPauseNsMax;
  shared_->deliver_head = rings_->shm()->ring[FALCON_RING_DELIVER].head;
  shared_->egress_tail = rings_->shm()->ring[FALCON_RING_EGRESS].tail;
  Answer(FALCON_CHECKPOINT_TAKEN);
}

void SimCheckpoints::ChangeDevices(bool device_removed) {
  if (devices_.empty() || random_() % kResizeEvery == 0) {
    const auto fill = static_cast<std::byte>(random_());
    devices_.resize(kHeadBytes + random_() % (kDevicePagesMax * kPageBytes - kHeadBytes), fill);
  }
  devices_[random_() % devices_.size()] = static_cast<std::byte>(random_());
  std::fill_n(devices_.begin(), kHeadBytes, std::byte{0});
  std::ranges::copy(std::as_bytes(std::span(kMagic)), devices_.begin());
  devices_[kDeviceCountAt] = device_removed ? std::byte{0} : std::byte{1};
}

void SimCheckpoints::StageDevices() {
  std::vector<std::byte> padded = devices_;
  padded.resize((padded.size() + kPageBytes - 1) / kPageBytes * kPageBytes);
  if (shared_->all_devices != 0) staged_devices_.clear();
  for (size_t at = 0; at < padded.size(); at += kPageBytes) {
    const bool unchanged = at < staged_devices_.size() &&
                           std::memcmp(&padded[at], &staged_devices_[at], kPageBytes) == 0;
    if (unchanged) continue;
    std::memcpy(Stage(FALCON_CHECKPOINT_DEVICE_PAGE | at / kPageBytes), &padded[at], kPageBytes);
  }
  staged_devices_ = std::move(padded);
}

std::byte* SimCheckpoints::Stage(uint64_t page) {
  rings_->staged_numbers()[shared_->pages] = page;
  return rings_->staged_contents() + shared_->pages++ * kPageBytes;
}

}  // namespace falcon::addon
