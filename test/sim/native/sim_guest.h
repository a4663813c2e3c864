// The guest of a simulated replica: the built-in service with a memory. It writes pages as it takes
// frames, at places and with contents that follow from the frames alone, as a service's data does;
// and others by noise of its own, as an operating system's do, which no other replica's guest
// shares. It keeps its own dirty log, as QEMU does: what others write to the memory is not in it.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "os/status.h"
#include "pages/guest_memory.h"
#include "pages/page_set.h"
#include "plane/stream/standby_memory.h"
#include "sim/native/sim_checkpoints.h"
#include "sim/native/sim_service.h"

namespace falcon::addon {

class SimGuest {
 public:
  // The last three are checksums.
  struct State {
    uint64_t frames;
    uint32_t digest, memory, disk, devices;
  };
  // Of all guests of a cluster. A checkpoint's stamp is its place in `taken`, from 1.
  struct History {
    std::vector<State> taken;
    std::map<uint64_t, size_t> of_sessions;  // stamps, by the op of the vm-sync
    uint32_t not_running = 0, too_large = 0, stalls = 0;
  };
  // How the memory begins.
  struct Head {
    uint64_t frames, digest, stamp;
  };

  SimService& service() { return service_; }
  [[nodiscard]] const SimService& service() const { return service_; }

  // A new guest with a new memory, in a file that must not exist. Errors: GUEST_MEMORY.
  Status Start(const std::string& path, size_t pages, uint64_t seed, VmRings* rings,
               History* history);
  // It has outlived its daemon, and takes the rings of the next one.
  void Reattach(VmRings* rings, uint64_t seed);
  // `is_adopted`: it goes on counting its frames.
  void AttachService(VmRings* rings, bool is_adopted);
  [[nodiscard]] bool IsOn(const VmRings& rings) const { return rings_ == &rings; }
  // No guest is there; its file is left to whoever named it.
  void Stop();
  // While it stands still it takes no frame and writes no page. Pausing flushes its disk, as QEMU's
  // `stop` does.
  void Run(bool run);
  // They outlast the guest.
  void SetFaults(SimCheckpoints::Faults faults) { faults_ = faults; }
  // What happens in one step. Returns frames taken.
  int Poll(Nanoseconds now);

  // Pages count as clean from now on.
  void LogDirty(bool on);
  // The pages written since the last call, the disk's after the memory's; they count as clean then.
  [[nodiscard]] PageSet TakeDirty();
  // Writes so many pages at once, as DMA does: no stall holds it back.
  void WriteBurst(size_t pages);

  // With the pages that `standby` keeps beside the RAM, unless it is null.
  [[nodiscard]] Head ReadHead(const StandbyMemory* standby);
  [[nodiscard]] State CurrentState(const StandbyMemory* standby);
  [[nodiscard]] bool checkpoint_requested() const {
    return checkpoints_ && checkpoints_->requested();
  }

 private:
  SimCheckpoints::Pages DirtyPages();
  void ClearDirty();
  // Returns whether the guest stalls.
  bool PollCheckpoints(SimCheckpoints& checkpoints, Nanoseconds now);
  void AnswerRequest(SimCheckpoints& checkpoints);
  void WritePage(size_t page, uint64_t word, uint64_t value);
  uint64_t Noise();

  SimService service_;
  GuestMemory memory_;
  PageSet dirty_;
  std::optional<SimCheckpoints> checkpoints_;
  SimCheckpoints::Faults faults_;
  const VmRings* rings_ = nullptr;
  History* history_ = nullptr;
  bool logging_ = false;
  bool running_ = false;
  uint64_t noise_ = 0;  // state of the generator
};

}  // namespace falcon::addon
