#include "fabric/verbs_exposure.h"

#include <utility>

namespace falcon {
namespace {

// A registration, which may outlive the fabric's use of its device.
struct LockedMemory {
  std::shared_ptr<VerbsDevice> device;
  VerbsKey key;

  // A key that stays valid would let peers go on writing, so the queue pairs have to go instead.
  ~LockedMemory() {
    if (key != nullptr && ibv_dereg_mr(key.release()) != 0) device->failed = true;
  }
};

const LockedMemory* LockOf(const ExposedMemory& memory) {
  return static_cast<const LockedMemory*>(memory.locked.get());
}

}  // namespace

Status VerbsExposures::Lock(const std::shared_ptr<VerbsDevice>& device, ExposedMemory* memory) {
  if (memory->locked != nullptr && LockOf(*memory)->device == device) return Ok();
  memory->locked.reset();
  // As with a region of the fabric's own: the order of writes is relied upon.
  constexpr int kAccess = IBV_ACCESS_LOCAL_WRITE | IBV_ACCESS_REMOTE_WRITE | IBV_ACCESS_REMOTE_READ;
  auto locked = std::make_shared<LockedMemory>();
  locked->device = device;
  if (Status s = RegisterVerbsMemory(*device, memory->memory, kAccess, &locked->key); !s.ok())
    return s;
  memory->locked = std::move(locked);
  return Ok();
}

Status VerbsExposures::Open(const std::shared_ptr<VerbsDevice>& device, Grant grant,
                            const ExposedMemory& memory, std::string* text) {
  ExposedMemory exposed = memory;
  if (exposed.locked == nullptr) {
    if (Status s = Lock(device, &exposed); !s.ok()) return s;
  }
  if (LockOf(exposed)->device != device)
    return {"FABRIC_REGION", "the memory was locked for a device that has gone"};
  grant.exposure = ++count_;
  grant.bytes = memory.memory.size();
  grant.address = reinterpret_cast<uint64_t>(memory.memory.data());
  grant.key = LockOf(exposed)->key->rkey;
  *text = FormatGrant(grant);
  open_[grant.region] = {grant.writer, std::move(exposed.locked)};
  return Ok();
}

void VerbsExposures::Close(RegionId region) { open_[region] = {}; }

void VerbsExposures::CloseFor(PeerId writer) {
  for (RegionId region = 0; region < kMaxRegions; ++region) {
    if (IsOpen(region) && open_[region].writer == writer) Close(region);
  }
}

}  // namespace falcon
