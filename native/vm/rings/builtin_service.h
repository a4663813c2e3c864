// The guest of `vm: none`: a small deterministic service on the guest's side of the rings. It
// answers each frame of ethertype 0x88B5 (IEEE 802, local experimental) to its sender with what it
// has seen so far, so that delivery, order and the gate can be checked from outside on any fabric
// and without QEMU.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "os/clock.h"
#include "vm/rings/vm_rings.h"

namespace falcon {

inline constexpr uint16_t kBuiltinEthertype = 0x88B5;

// What an answer carries behind its Ethernet header.
struct BuiltinAnswer {
  uint64_t frames;  // taken so far, this one included
  uint32_t digest;  // CRC32C over all payloads taken so far, in order
  uint32_t reserved;
  uint8_t request[32];  // the first bytes of the payload that is answered, zero padded
};
static_assert(sizeof(BuiltinAnswer) == 48);

class BuiltinService {
 public:
  virtual ~BuiltinService() = default;
  void Attach(VmRings* rings);
  // Takes and answers what is there. Returns frames taken.
  int Poll();
  // What makes it this service and no other, for a state transfer. Load refuses other lengths.
  virtual void Save(std::vector<std::byte>* state) const { SaveFacts(state); }
  // The same as of the pause of the last checkpoint, for a service that takes part in the stream.
  virtual void SaveAtCheckpoint(std::vector<std::byte>* state) const { Save(state); }
  [[nodiscard]] virtual bool Load(std::span<const std::byte> state);
  // Of that, what every replica's has to have alike.
  void SaveFacts(std::vector<std::byte>* facts) const;
  // How long it has been at work between rounds; this one does all of it within one.
  [[nodiscard]] virtual Nanoseconds Busy() const { return 0; }
  [[nodiscard]] uint64_t frames() const { return frames_; }
  [[nodiscard]] uint32_t digest() const { return digest_; }

 protected:
  static constexpr size_t kFactsBytes = sizeof(uint64_t) + sizeof(uint32_t);
  // False: there is no room for an answer; the frame comes again.
  virtual bool Answer(std::span<const std::byte> frame);
  // To the network. Without room the frame is lost, as on any network.
  void Say(std::span<const std::byte> frame) { (void)egress_.Push(frame); }

 private:
  RingConsumer deliver_;
  RingProducer egress_;
  uint64_t frames_ = 0;
  uint32_t digest_ = 0;
};

}  // namespace falcon
