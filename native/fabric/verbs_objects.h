// Owners of libibverbs objects, and the steps of a queue pair: each one function and one error.
#pragma once

#include <infiniband/verbs.h>

#include <atomic>
#include <cstddef>
#include <memory>
#include <span>
#include <string>

#include "fabric/verbs.h"
#include "fabric/verbs_descriptor.h"
#include "os/status.h"
#include "os/unique_mapping.h"

namespace falcon {

template <auto Destroy>
struct VerbsDeleter {
  template <typename T>
  void operator()(T* object) const {
    Destroy(object);
  }
};
using VerbsContext = std::unique_ptr<ibv_context, VerbsDeleter<ibv_close_device>>;
using VerbsDomain = std::unique_ptr<ibv_pd, VerbsDeleter<ibv_dealloc_pd>>;
using VerbsChannel = std::unique_ptr<ibv_comp_channel, VerbsDeleter<ibv_destroy_comp_channel>>;
using VerbsQueue = std::unique_ptr<ibv_cq, VerbsDeleter<ibv_destroy_cq>>;
using VerbsPair = std::unique_ptr<ibv_qp, VerbsDeleter<ibv_destroy_qp>>;
using VerbsKey = std::unique_ptr<ibv_mr, VerbsDeleter<ibv_dereg_mr>>;

// An open device.
struct VerbsDevice {
  VerbsContext context;
  VerbsDomain domain;
  ibv_device_attr attributes{};
  // It is gone, or has refused to revoke a peer's access: the fabric closes it. Set on any thread.
  std::atomic<bool> failed{false};
};

// A port at one moment.
struct VerbsPort {
  std::string device;
  uint8_t number = 0;
  ibv_port_attr attributes{};
  ibv_gid gid{};
  int gid_index = -1;  // -1: the LID is the address
  uint16_t pkey_index = 0;
  bool has_address = false;  // one of its GIDs is the node's address
  std::string down;          // why it cannot be used; empty: it can
  [[nodiscard]] bool ethernet() const { return attributes.link_layer == IBV_LINK_LAYER_ETHERNET; }
};

// Zeroed memory, registered. Not inherited by children: a page that a child shares could be copied
// away from under the device.
class VerbsBuffer {
 public:
  VerbsBuffer() = default;
  VerbsBuffer(VerbsBuffer&& other) noexcept = default;
  VerbsBuffer& operator=(VerbsBuffer&& other) noexcept;

  // Errors: FABRIC_REGION.
  static Status Make(const VerbsDevice& device, size_t bytes, VerbsBuffer* buffer);
  // The two halves of Make, for memory that outlives a device.
  static Status Map(size_t bytes, VerbsBuffer* buffer);
  Status Register(const VerbsDevice& device);
  void Unregister() { key_.reset(); }

  [[nodiscard]] bool ok() const { return mapping_.data() != nullptr; }
  [[nodiscard]] std::span<std::byte> bytes() const { return mapping_.bytes(); }
  [[nodiscard]] uint32_t lkey() const { return key_->lkey; }
  [[nodiscard]] VerbsMemory memory() const;

 private:
  UniqueMapping<> mapping_;
  VerbsKey key_;  // released before its memory
};

// Registers memory that somebody else owns. Errors: FABRIC_REGION.
Status RegisterVerbsMemory(const VerbsDevice& device, std::span<std::byte> memory, int access,
                           VerbsKey* key);

// VERBS_OPEN for an object that the kernel does not make, with the remedy if it is the limit on
// locked memory.
Status NoVerbsObject(const char* what, int error);

// What a queue pair is told of its peer when it comes up.
struct VerbsRoute {
  uint32_t queue_pair;
  uint32_t receive_psn;
  uint32_t send_psn;
  ibv_mtu mtu;
  uint8_t max_reads;
};

// The life of a queue pair: INIT -> RTR -> RTS -> RESET, once. Errors: FABRIC_CONNECT, with
// the step named.
Status ResetPair(ibv_qp* pair);
Status InitPair(ibv_qp* pair, const VerbsPort& port);
// Waits until the kernel knows the Ethernet address of the peer, or has given up. Errors:
// FABRIC_CONNECT.
Status ResolveVerbsPeer(const VerbsOptions& options, const VerbsDevice& device,
                        const VerbsPort& port, const VerbsMember& peer);
Status PairReadyToReceive(ibv_qp* pair, const VerbsOptions& options, const VerbsPort& port,
                          const VerbsMember& peer, const VerbsRoute& route);
Status PairReadyToSend(ibv_qp* pair, const VerbsOptions& options, const VerbsRoute& route);
Status FailPair(ibv_qp* pair);

}  // namespace falcon
