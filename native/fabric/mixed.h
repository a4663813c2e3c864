// RDMA to some peers, and tcp to the others: to a witness without a device, or while RDMA has
// failed. The descriptor that Connect is given decides. Both fabrics write into the same regions,
// and a peer is connected by one of them at a time.
#pragma once

#include <atomic>
#include <memory>

#include "fabric/tcp_fabric.h"
#include "fabric/verbs.h"

namespace falcon {

class MixedFabric final : public Fabric {
 public:
  // `rdma` may be any fabric whose regions stay in place. Errors: those of MakeTcpFabric.
  static Status Make(std::unique_ptr<Fabric> rdma, const TcpFabricOptions& options, PeerId self,
                     std::unique_ptr<MixedFabric>* fabric);
  MixedFabric(std::unique_ptr<Fabric> rdma, const TcpFabricOptions& options, PeerId self)
      : rdma_(std::move(rdma)), tcp_(options, self) {}

  [[nodiscard]] const char* name() const override { return rdma_->name(); }
  Status AddRegion(RegionId region, size_t bytes) override;
  [[nodiscard]] std::span<std::byte> region(RegionId region) override {
    return rdma_->region(region);
  }
  [[nodiscard]] std::string Descriptor() const override { return rdma_->Descriptor(); }
  // It does not change once the regions are made.
  [[nodiscard]] std::string TcpDescriptor() const { return tcp_.Descriptor(); }
  void SetRoute(PeerId peer, const Route& route) override { tcp_.SetRoute(peer, route); }
  Status Prepare(PeerId peer, std::string_view descriptor) override;
  Status Connect(PeerId peer, uint64_t connection, std::string_view descriptor) override;
  void Disconnect(PeerId peer) override;
  void TakeStream(UniqueFd stream, std::span<const std::byte> head) override {
    tcp_.TakeStream(std::move(stream), head);
  }
  [[nodiscard]] PeerState State(PeerId peer) const override { return Of(peer).State(peer); }
  [[nodiscard]] std::string BrokenBecause(PeerId peer) const override {
    return Of(peer).BrokenBecause(peer);
  }
  Status Write(PeerId peer, RemoteAddress to,
               std::span<const std::span<const std::byte>> pieces) override {
    return Of(peer).Write(peer, to, pieces);
  }
  Status Read(PeerId peer, RemoteAddress from, std::span<std::byte> into) override {
    return Of(peer).Read(peer, from, into);
  }
  Status Expose(RegionId region, PeerId peer, const ExposedMemory& memory,
                std::string* grant) override {
    return Of(peer).Expose(region, peer, memory, grant);
  }
  Status LockMemory(ExposedMemory* memory) const override;
  void Conceal(RegionId region) override;
  Status Attach(PeerId peer, RegionId region, std::string_view grant) override {
    return Of(peer).Attach(peer, region, grant);
  }
  void Detach(PeerId peer, RegionId region) override { Of(peer).Detach(peer, region); }
  Status AddSource(std::span<std::byte> memory) override { return rdma_->AddSource(memory); }
  void RemoveSource(std::span<std::byte> memory) override { rdma_->RemoveSource(memory); }
  [[nodiscard]] uint64_t Posted(PeerId peer) const override { return Of(peer).Posted(peer); }
  [[nodiscard]] uint64_t Completed(PeerId peer) const override { return Of(peer).Completed(peer); }
  void RequestCompletion(PeerId peer) override { Of(peer).RequestCompletion(peer); }
  void Ring(PeerId peer) override { Of(peer).Ring(peer); }
  // The tcp fabric makes system calls, so it is left alone while nobody uses it.
  int Poll() override { return rdma_->Poll() + (tcp_.InUse() ? tcp_.Poll() : 0); }
  [[nodiscard]] bool IsQuiet() const override { return rdma_->IsQuiet() && !tcp_.InUse(); }
  [[nodiscard]] int wake_fd() const override { return wake_.get(); }
  void ArmWake() override;
  void DisarmWake() override;
  [[nodiscard]] FabricCounters counters() const override;

 private:
  [[nodiscard]] Fabric& Of(PeerId peer) {
    return by_tcp_[peer] ? static_cast<Fabric&>(tcp_) : *rdma_;
  }
  [[nodiscard]] const Fabric& Of(PeerId peer) const {
    return by_tcp_[peer] ? static_cast<const Fabric&>(tcp_) : *rdma_;
  }

  // The tcp fabric uses the other's memory, and is destroyed first.
  std::unique_ptr<Fabric> rdma_;
  TcpFabric tcp_;
  UniqueFd wake_;
  std::array<bool, kMaxMembers> by_tcp_{};
  std::atomic<uint32_t> by_rdma_{0};  // as bits; LockMemory reads it on any thread
};

}  // namespace falcon
