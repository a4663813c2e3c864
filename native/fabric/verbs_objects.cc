#include "fabric/verbs_objects.h"

#include <sys/mman.h>
#include <sys/resource.h>

#include <cerrno>
#include <cstring>
#include <utility>

namespace falcon {
namespace {

// Both kernels' ways to say that too much memory would be locked.
std::string MemlockAdvice(int error, const std::string& needed) {
  rlimit limit{};
  if ((error != ENOMEM && error != EPERM) || getrlimit(RLIMIT_MEMLOCK, &limit) != 0) return {};
  std::string has =
      limit.rlim_cur == RLIM_INFINITY ? "unlimited" : std::to_string(limit.rlim_cur) + " bytes";
  return "; RDMA memory is locked: RLIMIT_MEMLOCK is " + has + " and " + needed +
         " needed; raise it (ulimit -l unlimited, or LimitMEMLOCK=infinity in the systemd unit)";
}

ibv_ah_attr AddressOf(const VerbsOptions& options, const VerbsPort& port, const VerbsMember& peer) {
  ibv_ah_attr address{};
  address.port_num = port.number;
  address.dlid = peer.lid;
  address.sl = options.service_level;
  address.is_global = port.gid_index >= 0 ? 1 : 0;
  if (port.gid_index >= 0) {
    std::memcpy(address.grh.dgid.raw, peer.gid.data(), peer.gid.size());
    address.grh.sgid_index = static_cast<uint8_t>(port.gid_index);
    address.grh.traffic_class = options.traffic_class;
    address.grh.hop_limit = 64;
  }
  return address;
}

Status StepFailed(const ibv_qp* pair, const char* step, int error) {
  return {"FABRIC_CONNECT",
          ErrnoText("queue pair " + std::to_string(pair->qp_num) + " to " + step, error)};
}

}  // namespace

VerbsBuffer& VerbsBuffer::operator=(VerbsBuffer&& other) noexcept {
  key_ = std::move(other.key_);
  mapping_ = std::move(other.mapping_);
  return *this;
}

Status VerbsBuffer::Make(const VerbsDevice& device, size_t bytes, VerbsBuffer* buffer) {
  VerbsBuffer made;
  Status status = Map(bytes, &made);
  if (status.ok()) status = made.Register(device);
  if (status.ok()) *buffer = std::move(made);
  return status;
}

Status VerbsBuffer::Map(size_t bytes, VerbsBuffer* buffer) {
  VerbsBuffer made;
  if (!made.mapping_.Map(bytes, MAP_PRIVATE | MAP_ANONYMOUS))
    return {"FABRIC_REGION", ErrnoText("map " + std::to_string(bytes) + " bytes", errno)};
  if (madvise(made.mapping_.data(), bytes, MADV_DONTFORK) != 0)
    return {"FABRIC_REGION", ErrnoText("keep memory from children", errno)};
  *buffer = std::move(made);
  return Ok();
}

Status VerbsBuffer::Register(const VerbsDevice& device) {
  // Never IBV_ACCESS_RELAXED_ORDERING: readers rely on the order of writes.
  constexpr int kAccess = IBV_ACCESS_LOCAL_WRITE | IBV_ACCESS_REMOTE_WRITE | IBV_ACCESS_REMOTE_READ;
  return RegisterVerbsMemory(device, bytes(), kAccess, &key_);
}

VerbsMemory VerbsBuffer::memory() const {
  return {reinterpret_cast<uint64_t>(mapping_.data()), bytes().size(), key_->rkey, 0};
}

Status RegisterVerbsMemory(const VerbsDevice& device, std::span<std::byte> memory, int access,
                           VerbsKey* key) {
  key->reset(ibv_reg_mr(device.domain.get(), memory.data(), memory.size(), access));
  if (*key != nullptr) return Ok();
  const int error = errno;
  return {"FABRIC_REGION",
          ErrnoText("register " + std::to_string(memory.size()) + " bytes", error) +
              MemlockAdvice(error, std::to_string(memory.size()) + " more are")};
}

Status NoVerbsObject(const char* what, int error) {
  return {"VERBS_OPEN", ErrnoText(what, error) + MemlockAdvice(error, "more is")};
}

Status ResetPair(ibv_qp* pair) {
  ibv_qp_attr attr{};
  attr.qp_state = IBV_QPS_RESET;
  const int error = ibv_modify_qp(pair, &attr, IBV_QP_STATE);
  return error == 0 ? Ok() : StepFailed(pair, "RESET", error);
}

Status FailPair(ibv_qp* pair) {
  ibv_qp_attr attr{};
  attr.qp_state = IBV_QPS_ERR;
  const int error = ibv_modify_qp(pair, &attr, IBV_QP_STATE);
  return error == 0 ? Ok() : StepFailed(pair, "ERR", error);
}

Status InitPair(ibv_qp* pair, const VerbsPort& port) {
  ibv_qp_attr attr{};
  attr.qp_state = IBV_QPS_INIT;
  attr.pkey_index = port.pkey_index;
  attr.port_num = port.number;
  attr.qp_access_flags = IBV_ACCESS_LOCAL_WRITE | IBV_ACCESS_REMOTE_WRITE | IBV_ACCESS_REMOTE_READ;
  const int error = ibv_modify_qp(
      pair, &attr, IBV_QP_STATE | IBV_QP_PKEY_INDEX | IBV_QP_PORT | IBV_QP_ACCESS_FLAGS);
  return error == 0 ? Ok() : StepFailed(pair, "INIT", error);
}

Status ResolveVerbsPeer(const VerbsOptions& options, const VerbsDevice& device,
                        const VerbsPort& port, const VerbsMember& peer) {
  ibv_ah_attr address = AddressOf(options, port, peer);
  const std::unique_ptr<ibv_ah, VerbsDeleter<ibv_destroy_ah>> handle(
      ibv_create_ah(device.domain.get(), &address));
  if (handle != nullptr) return Ok();
  return {"FABRIC_CONNECT", ErrnoText("the peer's address is not found", errno)};
}

Status PairReadyToReceive(ibv_qp* pair, const VerbsOptions& options, const VerbsPort& port,
                          const VerbsMember& peer, const VerbsRoute& route) {
  ibv_qp_attr attr{};
  attr.qp_state = IBV_QPS_RTR;
  attr.path_mtu = route.mtu;
  attr.dest_qp_num = route.queue_pair;
  attr.rq_psn = route.receive_psn;
  attr.max_dest_rd_atomic = route.max_reads;
  attr.min_rnr_timer = options.min_rnr_timer;
  attr.ah_attr = AddressOf(options, port, peer);
  const int error =
      ibv_modify_qp(pair, &attr,
                    IBV_QP_STATE | IBV_QP_AV | IBV_QP_PATH_MTU | IBV_QP_DEST_QPN | IBV_QP_RQ_PSN |
                        IBV_QP_MAX_DEST_RD_ATOMIC | IBV_QP_MIN_RNR_TIMER);
  return error == 0 ? Ok() : StepFailed(pair, "RTR", error);
}

Status PairReadyToSend(ibv_qp* pair, const VerbsOptions& options, const VerbsRoute& route) {
  ibv_qp_attr attr{};
  attr.qp_state = IBV_QPS_RTS;
  attr.timeout = options.timeout;
  attr.retry_cnt = options.retry;
  attr.rnr_retry = options.rnr_retry;
  attr.sq_psn = route.send_psn;
  attr.max_rd_atomic = route.max_reads;
  const int error = ibv_modify_qp(pair, &attr,
                                  IBV_QP_STATE | IBV_QP_TIMEOUT | IBV_QP_RETRY_CNT |
                                      IBV_QP_RNR_RETRY | IBV_QP_SQ_PSN | IBV_QP_MAX_QP_RD_ATOMIC);
  return error == 0 ? Ok() : StepFailed(pair, "RTS", error);
}

}  // namespace falcon
