#include "os/tap.h"

#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstddef>
#include <cstring>

namespace falcon {

std::string TapNameOf(int tap) {
  ifreq request{};
  return ioctl(tap, TUNGETIFF, &request) == 0 ? request.ifr_name : "";
}

bool LacksGsoHeader(int tap) {
  ifreq request{};
  return ioctl(tap, TUNGETIFF, &request) == 0 && (request.ifr_flags & IFF_VNET_HDR) == 0;
}

Status AttachTap(int tap, const std::string& name, bool gso) {
  ifreq request{};
  if (name.empty() || name.size() >= sizeof request.ifr_name)
    return {"TAP_OPEN", "bad tap name: " + name};
  if (TapNameOf(tap) == name) return Ok();
  request.ifr_flags = gso ? IFF_TAP | IFF_NO_PI | IFF_VNET_HDR : IFF_TAP | IFF_NO_PI;
  std::memcpy(request.ifr_name, name.c_str(), name.size() + 1);
  // A persistent tap keeps the header size and the offloads of its last user.
  const int header_bytes = sizeof(GsoHeader);
  if (ioctl(tap, TUNSETIFF, &request) != 0 || ioctl(tap, TUNSETVNETHDRSZ, &header_bytes) != 0 ||
      ioctl(tap, TUNSETOFFLOAD, 0UL) != 0)
    return {"TAP_OPEN", ErrnoText("attach to tap " + name, errno)};
  return Ok();
}

Status OpenTap(const std::string& name, bool gso, UniqueFd* tap) {
  UniqueFd fd(open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC));
  if (!fd.valid()) return {"TAP_OPEN", ErrnoText("open /dev/net/tun", errno)};
  if (Status s = AttachTap(fd.get(), name, gso); !s.ok()) return s;
  *tap = std::move(fd);
  return Ok();
}

// A probe with TUNSETOFFLOAD could let a large frame into the tap's queue.
bool TapsSegmentUdp() {
  utsname system{};
  return uname(&system) == 0 && strverscmp(system.release, "6.2") >= 0;
}

Status RaiseMtu(const std::string& name, int bytes) {
  ifreq request{};
  std::memcpy(request.ifr_name, name.c_str(), std::min(name.size(), sizeof request.ifr_name - 1));
  const UniqueFd any(socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  if (ioctl(any.get(), SIOCGIFMTU, &request) == 0) {
    if (request.ifr_mtu >= bytes) return Ok();
    request.ifr_mtu = bytes;
    if (ioctl(any.get(), SIOCSIFMTU, &request) == 0) return Ok();
  }
  return {"TAP_OPEN",
          ErrnoText("packets of " + std::to_string(bytes) + " bytes on " + name, errno)};
}

int DropFrames(const UniqueFd& tap) {
  constexpr int kKeptMax = 4096;
  int dropped = 0;
  std::byte start[64];
  while (dropped < kKeptMax && read(tap.get(), start, sizeof start) > 0) ++dropped;
  return dropped;
}

}  // namespace falcon
