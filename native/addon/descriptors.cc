#include "addon/descriptors.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/netlink.h>
#include <net/if.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <cstring>
#include <string>

#include "addon/convert.h"

namespace falcon::addon {
namespace {

constexpr size_t kDescriptorsMax = 64;  // as native/qemu/net/falcon-adopt.c
constexpr int kBacklog = 4;

Napi::Value Refuse(Napi::Env env, const std::string& what) {
  Throw(env, {"VM_LINK", ErrnoText(what, errno)});
  return env.Null();
}

Napi::Array ArrayOf(Napi::Env env, std::span<const int> fds) {
  Napi::Array array = Napi::Array::New(env, fds.size());
  for (uint32_t i = 0; i < fds.size(); ++i) array.Set(i, fds[i]);
  return array;
}

// Binds or connects a new socket. Invalid: see errno.
UniqueFd SocketAt(const std::string& path, int (*place)(int, const sockaddr*, socklen_t),
                  const timeval& limit = {}) {
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  if (path.size() >= sizeof address.sun_path) {
    errno = ENAMETOOLONG;
    return {};
  }
  std::memcpy(address.sun_path, path.c_str(), path.size() + 1);
  UniqueFd fd(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
  // The socket's file gets this mode.
  const bool made = fd.valid() && fchmod(fd.get(), 0600) == 0 &&
                    setsockopt(fd.get(), SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) == 0 &&
                    setsockopt(fd.get(), SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0 &&
                    place(fd.get(), reinterpret_cast<sockaddr*>(&address), sizeof address) == 0;
  return made ? std::move(fd) : UniqueFd();
}

// socketPair(): two descriptors.
Napi::Value SocketPair(const Napi::CallbackInfo& info) {
  std::array<int, 2> fds{};
  if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds.data()) != 0)
    return Refuse(info.Env(), "socketpair");
  return ArrayOf(info.Env(), fds);
}

// netfilterSocket(): a descriptor.
Napi::Value NetfilterSocket(const Napi::CallbackInfo& info) {
  const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_NETFILTER);
  if (fd >= 0) return Napi::Number::New(info.Env(), fd);
  Throw(info.Env(), {"TAP_OPEN", ErrnoText("open a netfilter socket", errno)});
  return info.Env().Null();
}

// listenAt(path): a descriptor.
Napi::Value ListenAt(const Napi::CallbackInfo& info) {
  const std::string path = info[0].As<Napi::String>();
  UniqueFd fd = SocketAt(path, bind);
  if (!fd.valid() || listen(fd.get(), kBacklog) != 0) return Refuse(info.Env(), "listen " + path);
  return Napi::Number::New(info.Env(), fd.Release());
}

// Waits in the thread pool, since the other end may not respond.
class Receiver : public Napi::AsyncWorker {
 public:
  Receiver(Napi::Env env, std::string path, int64_t limit_ms)
      : AsyncWorker(env), result_(env), path_(std::move(path)), limit_ms_(limit_ms) {}

  [[nodiscard]] Napi::Promise promise() const { return result_.Promise(); }

 private:
  void Execute() override {
    const UniqueFd fd = SocketAt(path_, connect, {limit_ms_ / 1000, limit_ms_ % 1000 * 1000});
    char byte = 0;
    iovec piece{&byte, sizeof byte};
    alignas(cmsghdr) std::array<char, CMSG_SPACE(sizeof(int) * kDescriptorsMax)> control{};
    msghdr message{};
    message.msg_iov = &piece;
    message.msg_iovlen = 1;
    message.msg_control = control.data();
    message.msg_controllen = control.size();
    if (!fd.valid() || TEMP_FAILURE_RETRY(recvmsg(fd.get(), &message, MSG_CMSG_CLOEXEC)) < 0)
      return SetError(errno == EAGAIN ? "it does not respond" : ErrnoText(path_, errno));
    const cmsghdr* header = CMSG_FIRSTHDR(&message);
    if (header == nullptr || header->cmsg_type != SCM_RIGHTS)
      return SetError("it has closed its socket");
    fds_.resize((header->cmsg_len - CMSG_LEN(0)) / sizeof(int));
    std::memcpy(fds_.data(), CMSG_DATA(header), fds_.size() * sizeof(int));
  }

  void OnOK() override { result_.Resolve(ArrayOf(Env(), fds_)); }

  void OnError(const Napi::Error& error) override {
    error.Set("code", "VM_LINK");
    result_.Reject(error.Value());
  }

  Napi::Promise::Deferred result_;
  std::string path_;
  int64_t limit_ms_;
  std::vector<int> fds_;
};

// receiveDescriptors(path, limitMs): a promise of those in the first message.
Napi::Value ReceiveDescriptors(const Napi::CallbackInfo& info) {
  // It deletes itself.
  auto* receiver =
      new Receiver(info.Env(), info[0].As<Napi::String>(), info[1].ToNumber().Int64Value());
  receiver->Queue();
  return receiver->promise();
}

// sendDescriptor(socket, fd): writes one space to the socket, with the descriptor.
Napi::Value SendDescriptor(const Napi::CallbackInfo& info) {
  const int fd = info[1].ToNumber().Int32Value();
  char byte = ' ';
  iovec piece{&byte, sizeof byte};
  alignas(cmsghdr) std::array<char, CMSG_SPACE(sizeof fd)> control{};
  msghdr message{};
  message.msg_iov = &piece;
  message.msg_iovlen = 1;
  message.msg_control = control.data();
  message.msg_controllen = control.size();
  cmsghdr* header = CMSG_FIRSTHDR(&message);
  header->cmsg_level = SOL_SOCKET;
  header->cmsg_type = SCM_RIGHTS;
  header->cmsg_len = CMSG_LEN(sizeof fd);
  std::memcpy(CMSG_DATA(header), &fd, sizeof fd);
  if (sendmsg(info[0].ToNumber().Int32Value(), &message, MSG_NOSIGNAL | MSG_DONTWAIT) < 0)
    return Refuse(info.Env(), "send a descriptor");
  return info.Env().Undefined();
}

// openPacketSocket(device, etherType): a non-blocking descriptor that reads the device's incoming
// frames of that type, and writes frames to it.
Napi::Value OpenPacketSocket(const Napi::CallbackInfo& info) {
  const std::string device = info[0].As<Napi::String>();
  // A bridge takes a port's frames before sockets of one protocol get them. So this one is bound
  // to all protocols, and filters.
  std::array<sock_filter, 4> filter{{
      {BPF_LD | BPF_H | BPF_ABS, 0, 0, 2 * ETH_ALEN},
      {BPF_JMP | BPF_JEQ | BPF_K, 0, 1, info[1].ToNumber().Uint32Value()},
      {BPF_RET | BPF_K, 0, 0, ETH_FRAME_LEN},
      {BPF_RET | BPF_K, 0, 0, 0},
  }};
  const sock_fprog program{filter.size(), filter.data()};
  const int on = 1;
  sockaddr_ll address{};
  address.sll_family = AF_PACKET;
  address.sll_protocol = htons(ETH_P_ALL);
  address.sll_ifindex = static_cast<int>(if_nametoindex(device.c_str()));
  UniqueFd fd(socket(AF_PACKET, SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (address.sll_ifindex == 0 || !fd.valid() ||
      setsockopt(fd.get(), SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program) != 0 ||
      setsockopt(fd.get(), SOL_PACKET, PACKET_IGNORE_OUTGOING, &on, sizeof on) != 0 ||
      bind(fd.get(), reinterpret_cast<sockaddr*>(&address), sizeof address) != 0) {
    Throw(info.Env(), {"TAP_OPEN", ErrnoText("packet socket on " + device, errno)});
    return info.Env().Null();
  }
  return Napi::Number::New(info.Env(), fd.Release());
}

}  // namespace

void ExportDescriptors(Napi::Env env, Napi::Object exports) {
  exports.Set("socketPair", Napi::Function::New(env, SocketPair, "socketPair"));
  exports.Set("openPacketSocket", Napi::Function::New(env, OpenPacketSocket, "openPacketSocket"));
  exports.Set("netfilterSocket", Napi::Function::New(env, NetfilterSocket, "netfilterSocket"));
  exports.Set("listenAt", Napi::Function::New(env, ListenAt, "listenAt"));
  exports.Set("sendDescriptor", Napi::Function::New(env, SendDescriptor, "sendDescriptor"));
  exports.Set("receiveDescriptors",
              Napi::Function::New(env, ReceiveDescriptors, "receiveDescriptors"));
}

std::vector<int> DescriptorsOf(const Napi::Value& value) {
  std::vector<int> fds;
  if (!value.IsArray()) return fds;
  const auto array = value.As<Napi::Array>();
  for (uint32_t i = 0; i < array.Length(); ++i) fds.push_back(array.Get(i).ToNumber().Int32Value());
  return fds;
}

UniqueFd Duplicate(int fd) { return UniqueFd(fcntl(fd, F_DUPFD_CLOEXEC, 0)); }

}  // namespace falcon::addon
