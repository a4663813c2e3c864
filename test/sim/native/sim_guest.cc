#include "sim/native/sim_guest.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "os/crc32c.h"

namespace falcon::addon {
namespace {

constexpr size_t kWordsAPage = kPageBytes / sizeof(uint64_t);
// Of the noise: one in so many polls writes, and in bursts, so that sessions find few pages changed
// and many.
constexpr uint64_t kQuiet = 24;
constexpr uint64_t kBurstPages = 6;
// The first page says how far the service is. It belongs to the service's own state, so a copy
// taken at two different moments shows.
constexpr size_t kStatePage = 0;

// SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
uint64_t Mix(uint64_t x) {
  x = (x ^ x >> 30) * 0xBF58476D1CE4E5B9;
  x = (x ^ x >> 27) * 0x94D049BB133111EB;
  return x ^ x >> 31;
}

}  // namespace

Status SimGuest::Start(const std::string& path, size_t pages, uint64_t seed, VmRings* rings,
                       History* history) {
  GuestMemory made;
  if (Status s = GuestMemory::Create(path, pages * kPageBytes, &made); !s.ok()) return s;
  memory_ = std::move(made);
  dirty_ = PageSet(pages);
  noise_ = seed;
  service_.Begin(seed);
  Reattach(rings, seed);
  history_ = history;
  running_ = false;
  return Ok();
}

void SimGuest::Reattach(VmRings* rings, uint64_t seed) {
  checkpoints_.emplace(rings, seed);
  rings_ = rings;
  logging_ = false;
}

void SimGuest::AttachService(VmRings* rings, bool is_adopted) {
  std::vector<std::byte> facts;
  service_.SaveFacts(&facts);
  service_.Attach(rings);
  if (is_adopted) FALCON_CHECK(service_.BuiltinService::Load(facts));
}

void SimGuest::Stop() {
  running_ = false;
  checkpoints_.reset();
  rings_ = nullptr;
  memory_.Close();
  service_.disk().Close();
}

void SimGuest::Run(bool run) {
  running_ = run;
  if (!run) service_.disk().Flush();
}

SimCheckpoints::Pages SimGuest::DirtyPages() {
  SimCheckpoints::Pages pages;
  for (size_t page = dirty_.Next(0); page < dirty_.pages(); page = dirty_.Next(page + 1))
    pages.insert(page);
  for (const size_t page : service_.disk().dirty()) pages.insert(dirty_.pages() + page);
  return pages;
}

void SimGuest::ClearDirty() {
  dirty_ = PageSet(memory_.pages());
  service_.disk().TakeDirty();
}

void SimGuest::LogDirty(bool on) {
  logging_ = on;
  ClearDirty();
}

PageSet SimGuest::TakeDirty() {
  const SimCheckpoints::Pages pages = DirtyPages();
  ClearDirty();
  if (checkpoints_) checkpoints_->Collected(pages);
  PageSet all(memory_.pages() + service_.disk().pages());
  for (const size_t page : pages) all.Set(page);
  return all;
}

void SimGuest::WriteBurst(size_t pages) {
  for (size_t page = 1; page < std::min(pages + 1, memory_.pages()); ++page) {
    const uint64_t value = Noise();
    WritePage(page, value >> 40, value);
  }
}

SimGuest::Head SimGuest::ReadHead(const StandbyMemory* standby) {
  Head head{};
  const std::byte* copy = standby == nullptr ? nullptr : standby->CopyOf(kStatePage);
  if (checkpoints_) std::memcpy(&head, copy == nullptr ? memory_.ram().data() : copy, sizeof head);
  return head;
}

SimGuest::State SimGuest::CurrentState(const StandbyMemory* standby) {
  std::span<const std::byte> ram = memory_.ram();
  std::vector<std::byte> newest;
  if (standby != nullptr && standby->copies() > 0) {
    newest.assign(ram.begin(), ram.end());
    for (size_t page = 0; page < memory_.pages(); ++page) {
      if (const std::byte* copy = standby->CopyOf(page))
        std::memcpy(&newest[page * kPageBytes], copy, kPageBytes);
    }
    ram = newest;
  }
  return {service_.frames(), service_.digest(), Crc32c(ram), service_.disk().Checksum(),
          checkpoints_ ? Crc32c(checkpoints_->devices()) : 0};
}

bool SimGuest::PollCheckpoints(SimCheckpoints& checkpoints, Nanoseconds now) {
  if (!faults_.hang && checkpoints.IsDue(now)) AnswerRequest(checkpoints);
  const size_t dirty = checkpoints.streaming() ? checkpoints.WithCollected(DirtyPages()).size() : 0;
  const bool stalls = checkpoints.Throttle(dirty);
  if (stalls) ++history_->stalls;
  return stalls;
}

void SimGuest::AnswerRequest(SimCheckpoints& checkpoints) {
  if (!running_) {
    ++history_->not_running;
    return checkpoints.Answer(FALCON_CHECKPOINT_NOT_RUNNING);
  }
  if (!logging_) return checkpoints.Answer(FALCON_CHECKPOINT_FAILED);
  SimCheckpoints::Pages pages = checkpoints.WithCollected(DirtyPages());
  pages.insert(kStatePage);
  if (!checkpoints.Fits(pages.size())) {
    ++history_->too_large;
    return checkpoints.Answer(FALCON_CHECKPOINT_TOO_LARGE);
  }
  WritePage(kStatePage, 2, history_->taken.size() + 1);
  ClearDirty();
  if (checkpoints.KeepsWritable(pages.size())) {
    for (const size_t page : pages) {
      if (page < memory_.pages()) dirty_.Set(page);
    }
  }
  service_.Checkpoint();
  checkpoints.Take(pages, service_.disk().TakeFlushed(), faults_.device_removed,
                   [this](size_t page, std::byte* into) {
                     if (page >= memory_.pages())
                       return service_.disk().ReadPage(page - memory_.pages(), into);
                     std::memcpy(into, memory_.ram().data() + page * kPageBytes, kPageBytes);
                   });
  history_->taken.push_back(CurrentState(nullptr));
}

uint64_t SimGuest::Noise() { return Mix(noise_ += 0x9E3779B97F4A7C15); }

void SimGuest::WritePage(size_t page, uint64_t word, uint64_t value) {
  std::memcpy(memory_.ram().data() + page * kPageBytes + word % kWordsAPage * sizeof value, &value,
              sizeof value);
  dirty_.Set(page);
}

int SimGuest::Poll(Nanoseconds now) {
  if (!checkpoints_ || PollCheckpoints(*checkpoints_, now) || !running_) return 0;
  const uint64_t before = service_.frames();
  const int taken = service_.Step(now);
  for (uint64_t frame = before + 1; frame <= service_.frames(); ++frame) {
    const uint64_t place = Mix(frame);
    WritePage(1 + place % (memory_.pages() / 2), place >> 32, frame);
  }
  if (service_.frames() != before) {
    WritePage(kStatePage, 0, service_.frames());
    WritePage(kStatePage, 1, service_.digest());
  }
  checkpoints_->AcceptOffer(service_.disk().flushed());
  if (Noise() % kQuiet != 0) return taken;
  for (uint64_t left = Noise() % kBurstPages; left > 0; --left) {
    const uint64_t place = Noise();
    // Now and then a page becomes zero again.
    const uint64_t value = place % 16 == 0 ? 0 : Noise();
    WritePage(1 + (place >> 8) % (memory_.pages() - 1), place >> 40, value);
  }
  return taken;
}

}  // namespace falcon::addon
