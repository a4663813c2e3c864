// The part of the verbs fabric that follows its device and port as they come and go.
//
// Linux removes a device in one of two ways (ib_uverbs_remove_one). If the driver can disassociate,
// the kernel destroys our objects, reports IBV_EVENT_DEVICE_FATAL, and every call fails with EIO.
// Otherwise (rxe) it only unlinks the device file, and waits until we have closed it.
#include <arpa/inet.h>
#include <sys/epoll.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "fabric/verbs_fabric.h"
#include "fabric/verbs_port.h"

namespace falcon {
namespace {

constexpr Nanoseconds kSearchInterval = kSecond;

bool IsUnlinked(const VerbsDevice& device) {
  struct stat file {};
  return fstat(device.context->cmd_fd, &file) == 0 && file.st_nlink == 0;
}

}  // namespace

// Moves to the best port there is now.
Status VerbsFabricImpl::FindPort() {
  auto device = std::make_shared<VerbsDevice>();
  VerbsPort port;
  Status status = OpenVerbsDevice(options_, last_up_, device.get(), &port);
  if (status.ok() && (device_ == nullptr || port.device != port_.device)) {
    CloseDevice("moved to " + port.device);
    status = UseDevice(std::move(device));
  }
  if (status.ok())
    SetPort(std::move(port));
  else
    CloseDevice(status.detail());
  return status;
}

Status VerbsFabricImpl::UseDevice(std::shared_ptr<VerbsDevice> device) {
  {
    const std::lock_guard lock(link_mutex_);
    device_ = std::move(device);
  }
  channel_.reset(ibv_create_comp_channel(device_->context.get()));
  if (channel_ == nullptr) return NoVerbsObject("completion channel", errno);
  for (const int fd : {channel_->fd, device_->context->async_fd}) {
    if (Status s = Watch(fd); !s.ok()) return s;
  }
  if (Status s = control_.Register(*device_); !s.ok()) return s;
  for (VerbsBuffer& region : regions_) {
    if (!region.ok()) continue;
    if (Status s = region.Register(*device_); !s.ok()) return s;
  }
  for (AddedSource& source : added_sources_) {
    if (Status s = RegisterVerbsMemory(*device_, source.memory, 0, &source.key); !s.ok()) return s;
  }
  ListSources();
  for (VerbsPeer& peer : peers_) {
    if (Status s = peer.Make(options_, *device_, channel_.get(), &verbs_counters_); !s.ok())
      return s;
  }
  return Ok();
}

// Queue pairs and keys both go, and either alone keeps peers out of our memory. Whoever still holds
// a LockMemory keeps the context open, but no queue pair leads to that key any more.
void VerbsFabricImpl::CloseDevice(const std::string& why) {
  VerbsPort port;
  port.device = port_.device.empty() ? options_.device : port_.device;
  port.number = port_.number == 0 ? options_.port : port_.number;
  port.down = why;
  SetPort(std::move(port));
  if (device_ == nullptr) return;
  for (VerbsPeer& peer : peers_) peer.Release();
  for (RegionId region = 0; region < kMaxRegions; ++region) {
    exposures_.Close(region);
    regions_[region].Unregister();
  }
  for (AddedSource& source : added_sources_) source.key.reset();
  sources_.clear();
  control_.Unregister();
  epoll_ctl(wake_.get(), EPOLL_CTL_DEL, device_->context->async_fd, nullptr);
  if (channel_ != nullptr) epoll_ctl(wake_.get(), EPOLL_CTL_DEL, channel_->fd, nullptr);
  channel_.reset();
  const std::lock_guard lock(link_mutex_);
  device_.reset();
}

void VerbsFabricImpl::CloseFailedDevice() {
  if (device_ != nullptr && device_->failed)
    CloseDevice("RDMA device " + port_.device + " has failed or was removed");
}

void VerbsFabricImpl::SetPort(VerbsPort port) {
  if (!IsSameVerbsPath(port_, port)) {
    for (VerbsPeer& peer : peers_) {
      if (peer.state() != PeerState::kUp) continue;
      peer.Break(port.down.empty() ? "the address of " + port.device + " has changed" : port.down);
      ++counters_.errors;
    }
  }
  link_changed_ = true;
  const std::lock_guard lock(link_mutex_);
  port_ = std::move(port);
  if (port_.down.empty()) last_up_ = port_;
}

// Some drivers query a port under the kernel's RTNL lock, so the lookup that every connection makes
// is here, off the reactor. An address handle costs the same neighbour discovery as a queue pair
// that is about to receive, and what it found stays in the kernel's table.
Status VerbsFabricImpl::Prepare(PeerId /*peer*/, std::string_view descriptor) {
  attempted_ = true;
  std::unique_lock lock(link_mutex_);
  const std::shared_ptr<VerbsDevice> device = device_;
  const VerbsPort known = port_;
  const VerbsPort before = last_up_;
  lock.unlock();
  if (device == nullptr) return {"FABRIC_CONNECT", known.down};
  const VerbsPort port = LookUpVerbsPort(options_, device->context.get(), known.number, before);
  if (!IsSameVerbsPath(known, port) || known.attributes.active_mtu != port.attributes.active_mtu)
    port_stale_ = true;
  if (!port.down.empty()) return {"FABRIC_CONNECT", port.down};
  VerbsMember member;
  if (Status status = ParseVerbsMember(descriptor, &member); !status.ok()) return status;
  return port.ethernet() ? ResolveVerbsPeer(options_, *device, port, member) : Ok();
}

Status VerbsFabricImpl::LockMemory(ExposedMemory* memory) const {
  std::unique_lock lock(link_mutex_);
  const std::shared_ptr<VerbsDevice> device = device_;
  if (device == nullptr) return {"FABRIC_REGION", port_.down};
  lock.unlock();
  return VerbsExposures::Lock(device, memory);
}

void VerbsFabricImpl::OnDeviceEvent(const ibv_async_event& event) {
  switch (event.event_type) {
    case IBV_EVENT_QP_FATAL:
    case IBV_EVENT_QP_REQ_ERR:
    case IBV_EVENT_QP_ACCESS_ERR:
      for (VerbsPeer& peer : peers_) {
        if (event.element.qp == peer.pair()) peer.Break(ibv_event_type_str(event.event_type));
      }
      break;
    case IBV_EVENT_CQ_ERR:
      for (VerbsPeer& peer : peers_) {
        if (peer.owns(event.element.cq)) peer.Break(ibv_event_type_str(event.event_type));
      }
      break;
    case IBV_EVENT_PORT_ACTIVE:
    case IBV_EVENT_PORT_ERR:
    case IBV_EVENT_LID_CHANGE:
    case IBV_EVENT_PKEY_CHANGE:
    case IBV_EVENT_GID_CHANGE:
    case IBV_EVENT_SM_CHANGE:
    case IBV_EVENT_CLIENT_REREGISTER:
      if (event.element.port_num == port_.number) port_stale_ = true;
      break;
    case IBV_EVENT_DEVICE_FATAL:
      device_->failed = true;
      break;
    default:
      break;
  }
}

// Nothing is destroyed before its events are acknowledged: libibverbs would wait for that.
void VerbsFabricImpl::TakeDeviceEvents() {
  polls_ = 0;
  if (device_ == nullptr) return;
  ibv_async_event event;
  while (ibv_get_async_event(device_->context.get(), &event) == 0) {
    OnDeviceEvent(event);
    ibv_ack_async_event(&event);
  }
  if (errno == EIO) device_->failed = true;
  CloseFailedDevice();
  if (device_ != nullptr && port_stale_.exchange(false))
    SetPort(LookUpVerbsPort(options_, device_->context.get(), port_.number, last_up_));
}

// A search opens devices and may register memory, which is too slow while a peer is owed
// heartbeats. A member that reaches nobody over a port that it took for lack of a better one also
// searches: the driver of the right one may have loaded later.
bool VerbsFabricImpl::WantsSearch() {
  if (!port_.down.empty()) return true;
  const auto is_up = [](const VerbsPeer& peer) { return peer.state() == PeerState::kUp; };
  if (!options_.device.empty() || port_.has_address || std::ranges::any_of(peers_, is_up))
    return false;
  return attempted_.exchange(false);
}

bool VerbsFabricImpl::Maintain(Nanoseconds now) {
  if (device_ != nullptr && IsUnlinked(*device_)) device_->failed = true;
  TakeDeviceEvents();
  if (now >= next_search_) {
    next_search_ = now + kSearchInterval;
    // link() reports a failure.
    if (WantsSearch()) static_cast<void>(FindPort());
  }
  return std::exchange(link_changed_, false);
}

VerbsLink VerbsFabricImpl::link() const {
  VerbsLink link;
  link.device = port_.device;
  link.port = port_.number;
  link.down = port_.down;
  if (device_ == nullptr) return link;
  link.link_layer = port_.ethernet() ? "ethernet" : "infiniband";
  link.gid_index = port_.gid_index;
  link.mtu_bytes = 128u << static_cast<uint32_t>(port_.attributes.active_mtu);
  link.inline_bytes = peers_[0].inline_bytes();
  std::array<char, INET6_ADDRSTRLEN> text{};
  if (port_.gid_index >= 0 &&
      inet_ntop(AF_INET6, port_.gid.raw, text.data(), text.size()) != nullptr)
    link.gid = text.data();
  return link;
}

}  // namespace falcon
