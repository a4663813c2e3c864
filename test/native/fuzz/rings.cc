// The memory that falcond shares with QEMU, which may write anything into it. falcond must stay
// inside of each ring, and frames pass unchanged while QEMU keeps the rules.
#include <deque>

#include "fuzz/target.h"
#include "vm/rings/checkpoint_channel.h"
#include "vm/rings/vm_rings.h"

namespace falcon::fuzz {
namespace {

constexpr uint64_t kRingBytes = 512 << 10;
constexpr size_t kStagedPages = 4;
constexpr size_t kFramesPerStepMax = 8;

enum class Step : uint8_t {
  kGuestSends,
  kGuestTakes,
  kTake,
  kDeliver,
  kCheckpoint,
  kResync,
  kWriteControl,
  kWriteRing,
  kCount
};

// Emptied for each input, since mapping it takes longer than an input.
VmRings& EmptyRings() {
  static VmRings rings;
  if (rings.shm() == nullptr) FALCON_CHECK(rings.Make(kRingBytes, 1, {kStagedPages}).ok());
  std::memset(rings.shm(), 0, rings.total_bytes());
  rings.Reset();
  return rings;
}

class Link {
 public:
  Link() {
    channel_.Attach(&rings_);
    Attach();
  }

  void Run(Input& input) {
    switch (input.Choose<Step>()) {
      case Step::kGuestSends:
        return Push(input, &guest_egress_, &sent_);
      case Step::kGuestTakes:
        return Pop(FALCON_RING_DELIVER, &guest_deliver_, &delivered_);
      case Step::kTake:
        return Pop(FALCON_RING_EGRESS, &egress_, &sent_);
      case Step::kDeliver:
        return Push(input, &deliver_, &delivered_);
      case Step::kCheckpoint:
        return TakeCheckpoint();
      case Step::kResync:
        rings_.Restart();
        return Attach();
      case Step::kWriteControl:
        return Write(0, FALCON_CHECKPOINT_AT + sizeof(FalconCheckpoint), input);
      default:
        return Write(FALCON_CONTROL_BYTES + kRingBytes, 2 * kRingBytes, input);
    }
  }

 private:
  [[nodiscard]] std::byte* memory() const { return reinterpret_cast<std::byte*>(rings_.shm()); }

  void Attach() {
    egress_.Attach(rings_, FALCON_RING_EGRESS, rings_.to_guest_fd());
    deliver_.Attach(rings_, FALCON_RING_DELIVER, rings_.to_guest_fd());
    guest_egress_.Attach(rings_, FALCON_RING_EGRESS, rings_.to_falcond_fd());
    guest_deliver_.Attach(rings_, FALCON_RING_DELIVER, rings_.to_falcond_fd());
    sent_.clear();
    delivered_.clear();
  }

  void Write(size_t first, size_t bytes, Input& input) {
    const size_t word = input.Take<uint32_t>() % (bytes / sizeof(uint64_t));
    const auto value = input.Take<uint64_t>();
    std::memcpy(memory() + first + word * sizeof value, &value, sizeof value);
    honest_ = false;
  }

  static void Push(Input& input, RingProducer* ring, std::deque<Bytes>* waiting) {
    const size_t count = 1 + input.Take<uint8_t>() % kFramesPerStepMax;
    const size_t length = 1 + input.Take<uint32_t>() % FALCON_FRAME_MAX_BYTES;
    for (size_t i = 0; i < count; ++i) {
      Bytes frame(length);
      frame.front() = frame.back() = static_cast<std::byte>(waiting->size() + 1);
      if (ring->Push(frame)) waiting->push_back(std::move(frame));
    }
    ring->Ring();
  }

  void Pop(size_t index, RingConsumer* ring, std::deque<Bytes>* waiting) const {
    const std::byte* first = memory() + FALCON_CONTROL_BYTES + index * kRingBytes;
    for (size_t i = 0; i < kFramesPerStepMax; ++i) {
      const auto frame = ring->Front();
      if (honest_) FALCON_CHECK(frame.empty() == waiting->empty());
      if (frame.empty()) break;
      FALCON_CHECK(frame.data() > first && frame.data() + frame.size() <= first + kRingBytes);
      ring->Pop();
      if (!honest_) continue;
      FALCON_CHECK(frame.size() == waiting->front().size() &&
                   std::memcmp(frame.data(), waiting->front().data(), frame.size()) == 0);
      waiting->pop_front();
    }
    ring->Release();
  }

  void TakeCheckpoint() {
    Bytes frames;
    const bool copied = deliver_.CopyWaiting(&frames);
    FALCON_CHECK(frames.size() <= kRingBytes);
    if (honest_) FALCON_CHECK(copied && frames.empty() == delivered_.empty());
    if (!channel_.outstanding()) channel_.Request({});
    if (!channel_.Answered()) return;
    Checkpoint checkpoint;
    channel_.Take(&checkpoint);
    if (checkpoint.status != FALCON_CHECKPOINT_TAKEN) return;
    FALCON_CHECK(checkpoint.pages.size() <= kStagedPages && checkpoint.pause >= 0);
    egress_.StopAt(checkpoint.egress_tails[0]);
    Pop(FALCON_RING_EGRESS, &egress_, &sent_);
    egress_.StopAt(UINT64_MAX);
    static_cast<void>(deliver_.CopyWaiting(&frames, checkpoint.deliver_heads[0]));
  }

  VmRings& rings_ = EmptyRings();
  CheckpointChannel channel_;
  RingConsumer egress_, guest_deliver_;
  RingProducer deliver_, guest_egress_;
  std::deque<Bytes> sent_, delivered_;
  bool honest_ = true;
};

void Run(Input input) {
  Link link;
  for (int steps = 0; steps < 64 && !input.empty(); ++steps) link.Run(input);
}

std::vector<Seed> Seeds() {
  Seed small;
  small.Put(Step::kGuestSends).Put(uint8_t{2}).Put(uint32_t{59});
  small.Put(Step::kDeliver).Put(uint8_t{1}).Put(uint32_t{1513}).Put(Step::kCheckpoint);

  Seed wrapping;
  for (int lap = 0; lap < 2; ++lap) {
    wrapping.Put(Step::kGuestSends).Put(uint8_t{7}).Put(uint32_t{65000}).Put(Step::kTake);
    wrapping.Put(Step::kDeliver).Put(uint8_t{7}).Put(uint32_t{65000});
    wrapping.Put(Step::kCheckpoint).Put(Step::kGuestTakes);
  }

  Seed answered = small;
  const uint32_t completed = FALCON_CHECKPOINT_AT + offsetof(FalconCheckpoint, completed);
  answered.Put(Step::kWriteControl).Put(completed / 8).Put(uint64_t{1}).Put(Step::kCheckpoint);

  Seed resynced = small;
  resynced.Put(Step::kWriteRing).Put(uint32_t{0}).Put(uint64_t{FALCON_RING_WRAP});
  resynced.Put(Step::kGuestTakes).Put(Step::kWriteControl).Put(uint32_t{32}).Put(uint64_t{8});
  resynced.Put(Step::kResync).Put(Step::kDeliver).Put(uint8_t{0}).Put(uint32_t{99});
  resynced.Put(Step::kGuestTakes);
  return {small.Put(Step::kTake).Put(Step::kGuestTakes), wrapping, answered, resynced};
}

}  // namespace

const Target kRings{"rings", Run, Seeds};

}  // namespace falcon::fuzz
