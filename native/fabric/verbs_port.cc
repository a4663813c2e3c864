#include "fabric/verbs_port.h"

#include <arpa/inet.h>

#include <array>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <utility>
#include <vector>

namespace falcon {
namespace {

// GIDs in use on one device. The kernel takes a buffer of less than 64 KiB.
constexpr size_t kMaxGids = 2000;
constexpr uint16_t kFullMember = 0x8000;

enum class GidRank : uint8_t { kUseless, kIpv6, kIpv4, kUsedBefore, kNodeAddress };
enum class PortRank : uint8_t { kUseless, kDown, kUp, kNodeAddress };

bool IsSameGid(const ibv_gid& one, const ibv_gid& other) {
  return std::memcmp(one.raw, other.raw, sizeof one.raw) == 0;
}

GidRank RankGid(const ibv_gid_entry& entry, const VerbsOptions& options, const VerbsPort& before) {
  static constexpr std::array<uint8_t, 12> kMapped = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF};
  if (entry.gid_type != IBV_GID_TYPE_ROCE_V2) return GidRank::kUseless;
  if (std::memcmp(entry.gid.raw, kMapped.data(), kMapped.size()) != 0) return GidRank::kIpv6;
  in_addr address{};
  if (inet_pton(AF_INET, options.address.c_str(), &address) == 1 &&
      std::memcmp(entry.gid.raw + kMapped.size(), &address, sizeof address) == 0)
    return GidRank::kNodeAddress;
  return IsSameGid(entry.gid, before.gid) ? GidRank::kUsedBefore : GidRank::kIpv4;
}

// Returns what the port lacks; empty: nothing.
std::string ChooseGid(const VerbsOptions& options, ibv_context* context, const VerbsPort& before,
                      VerbsPort* port) {
  const bool fixed = options.gid_index >= 0;
  if (!port->ethernet() && !fixed) return {};
  std::vector<ibv_gid_entry> table(kMaxGids);
  const ssize_t count = ibv_query_gid_table(context, table.data(), table.size(), 0);
  if (count < 0) return ErrnoText("has no readable GID table", static_cast<int>(-count));
  table.resize(static_cast<size_t>(count));
  GidRank best = GidRank::kUseless;
  for (const ibv_gid_entry& entry : table) {
    if (entry.port_num != port->number) continue;
    const GidRank rank = RankGid(entry, options, before);
    if (rank == GidRank::kNodeAddress) port->has_address = true;
    if (fixed ? static_cast<int>(entry.gid_index) != options.gid_index : rank <= best) continue;
    best = rank;
    port->gid = entry.gid;
    port->gid_index = static_cast<int>(entry.gid_index);
  }
  if (fixed)
    return port->gid_index < 0 ? "has no GID at index " + std::to_string(options.gid_index) : "";
  if (before.has_address && !port->has_address) return "has lost the address " + options.address;
  return port->gid_index < 0 ? "has no RoCE v2 GID: give its interface an IPv4 address" : "";
}

// Likewise. Two limited members of a partition cannot reach each other.
std::string ChoosePkey(const VerbsOptions& options, ibv_context* context, VerbsPort* port) {
  if (options.pkey == 0) return {};
  const auto pkey = static_cast<uint16_t>(options.pkey | kFullMember);
  const int index = ibv_get_pkey_index(context, port->number, htons(pkey));
  if (index >= 0) {
    port->pkey_index = static_cast<uint16_t>(index);
    return {};
  }
  std::array<char, 8> text{};
  std::snprintf(text.data(), text.size(), "0x%04x", pkey);
  return std::string("has no P_Key ") + text.data();
}

PortRank RankPort(const VerbsPort& port, const VerbsOptions& options, const VerbsPort& before) {
  const bool any_number = options.device.empty() && options.port == 1;
  if (port.has_address && (any_number || port.number == options.port))
    return PortRank::kNodeAddress;
  const bool allowed = before.device.empty()
                           ? port.number == options.port
                           : port.device == before.device && port.number == before.number;
  if (!allowed) return PortRank::kUseless;
  return port.down.empty() ? PortRank::kUp : PortRank::kDown;
}

struct Candidate {
  VerbsContext context;
  ibv_device_attr attributes{};
  VerbsPort port;
  PortRank rank = PortRank::kUseless;
};

// Opens a device and finds its best port.
Status Examine(const VerbsOptions& options, const VerbsPort& before, ibv_device* device,
               Candidate* candidate) {
  const std::string name = ibv_get_device_name(device);
  candidate->context.reset(ibv_open_device(device));
  ibv_context* context = candidate->context.get();
  if (context == nullptr) return {"VERBS_OPEN", ErrnoText("open " + name, errno)};
  if (const int error = ibv_query_device(context, &candidate->attributes); error != 0)
    return {"VERBS_OPEN", ErrnoText("query " + name, error)};
  for (int number = 1; number <= candidate->attributes.phys_port_cnt; ++number) {
    VerbsPort port = LookUpVerbsPort(options, context, static_cast<uint8_t>(number), before);
    const PortRank rank = RankPort(port, options, before);
    if (rank <= candidate->rank) continue;
    candidate->rank = rank;
    candidate->port = std::move(port);
  }
  if (options.port <= candidate->attributes.phys_port_cnt) return Ok();
  return {"VERBS_OPEN", name + " has no port " + std::to_string(options.port)};
}

}  // namespace

VerbsPort LookUpVerbsPort(const VerbsOptions& options, ibv_context* context, uint8_t number,
                          const VerbsPort& before) {
  VerbsPort port;
  port.device = ibv_get_device_name(context->device);
  port.number = number;
  const std::string name = "port " + std::to_string(number) + " of " + port.device;
  if (const int error = ibv_query_port(context, number, &port.attributes); error != 0) {
    port.down = ErrnoText(name, error);
    return port;
  }
  std::string fault = ChooseGid(options, context, before, &port);
  if (port.attributes.state != IBV_PORT_ACTIVE) fault = "is not active";
  if (fault.empty()) fault = ChoosePkey(options, context, &port);
  if (!fault.empty()) port.down = name + " " + fault;
  return port;
}

Status OpenVerbsDevice(const VerbsOptions& options, const VerbsPort& before, VerbsDevice* device,
                       VerbsPort* port) {
  int count = 0;
  const std::unique_ptr<ibv_device*[], VerbsDeleter<ibv_free_device_list>> list(
      ibv_get_device_list(&count));
  if (list == nullptr) {
    return {"VERBS_OPEN", errno == ENOSYS ? "this kernel has no RDMA devices (no ib_uverbs)"
                                          : ErrnoText("no list of devices", errno)};
  }
  Candidate best;
  Status failure = Ok();
  for (ibv_device* each : std::span(list.get(), static_cast<size_t>(count))) {
    if (!options.device.empty() && options.device != ibv_get_device_name(each)) continue;
    Candidate candidate;
    Status status = Examine(options, before, each, &candidate);
    if (failure.ok()) failure = std::move(status);
    if (candidate.rank > best.rank) best = std::move(candidate);
  }
  if (best.rank == PortRank::kUseless) {
    if (!failure.ok()) return failure;
    const std::string& name = options.device.empty() ? before.device : options.device;
    return {"VERBS_OPEN",
            name.empty() ? "this machine has no RDMA device" : "no RDMA device is called " + name};
  }
  device->context = std::move(best.context);
  device->attributes = best.attributes;
  device->domain.reset(ibv_alloc_pd(device->context.get()));
  if (device->domain == nullptr) return NoVerbsObject("protection domain", errno);
  *port = std::move(best.port);
  return Ok();
}

bool IsSameVerbsPath(const VerbsPort& one, const VerbsPort& other) {
  return one.down == other.down && one.number == other.number &&
         one.attributes.lid == other.attributes.lid && IsSameGid(one.gid, other.gid) &&
         one.gid_index == other.gid_index && one.pkey_index == other.pkey_index;
}

std::string VerbsMissing() {
  VerbsDevice device;
  VerbsPort port;
  const Status status = OpenVerbsDevice({}, {}, &device, &port);
  return status.ok() ? port.down : status.detail();
}

}  // namespace falcon
