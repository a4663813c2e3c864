#include "fabric/mixed.h"

#include <sys/epoll.h>

#include <utility>

namespace falcon {

Status MixedFabric::Make(std::unique_ptr<Fabric> rdma, const TcpFabricOptions& options, PeerId self,
                         std::unique_ptr<MixedFabric>* fabric) {
  auto made = std::make_unique<MixedFabric>(std::move(rdma), options, self);
  if (Status s = made->tcp_.Start(); !s.ok()) return s;
  made->wake_.Reset(epoll_create1(EPOLL_CLOEXEC));
  for (const int fd : {made->rdma_->wake_fd(), made->tcp_.wake_fd()}) {
    epoll_event event{};
    event.events = EPOLLIN;
    if (epoll_ctl(made->wake_.get(), EPOLL_CTL_ADD, fd, &event) != 0)
      return {"FABRIC_CONNECT", ErrnoText("epoll", errno)};
  }
  *fabric = std::move(made);
  return Ok();
}

Status MixedFabric::AddRegion(RegionId region, size_t bytes) {
  if (Status s = rdma_->AddRegion(region, bytes); !s.ok()) return s;
  tcp_.ShareRegion(region, rdma_->region(region).first(bytes));
  return Ok();
}

Status MixedFabric::Prepare(PeerId peer, std::string_view descriptor) {
  return IsTcpDescriptor(descriptor) ? Ok() : rdma_->Prepare(peer, descriptor);
}

Status MixedFabric::Connect(PeerId peer, uint64_t connection, std::string_view descriptor) {
  Disconnect(peer);
  by_tcp_[peer] = IsTcpDescriptor(descriptor);
  Status status = Of(peer).Connect(peer, connection, descriptor);
  if (status.ok() && !by_tcp_[peer]) by_rdma_ |= 1U << peer;
  return status;
}

void MixedFabric::Disconnect(PeerId peer) {
  FALCON_CHECK(peer < kMaxMembers);
  Of(peer).Disconnect(peer);
  by_rdma_ &= ~(1U << peer);
}

// Without a peer on RDMA there may be no device to lock it for.
Status MixedFabric::LockMemory(ExposedMemory* memory) const {
  if (by_rdma_ != 0) return rdma_->LockMemory(memory);
  memory->locked.reset();
  return Ok();
}

void MixedFabric::Conceal(RegionId region) {
  rdma_->Conceal(region);
  tcp_.Conceal(region);
}

void MixedFabric::ArmWake() {
  rdma_->ArmWake();
  if (tcp_.InUse()) tcp_.ArmWake();
}

void MixedFabric::DisarmWake() {
  rdma_->DisarmWake();
  tcp_.DisarmWake();
}

FabricCounters MixedFabric::counters() const {
  FabricCounters sum = rdma_->counters();
  const FabricCounters tcp = tcp_.counters();
  sum.writes += tcp.writes;
  sum.written_bytes += tcp.written_bytes;
  sum.reads += tcp.reads;
  sum.wakes_received += tcp.wakes_received;
  sum.errors += tcp.errors;
  return sum;
}

}  // namespace falcon
