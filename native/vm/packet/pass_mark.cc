#include "vm/packet/pass_mark.h"

#include "vm/packet/tcp_options.h"

namespace falcon {
namespace {

constexpr std::array<uint8_t, kPassMarkBytes> kPassMark = {0xFA, 0x1C, 'p', 'a', 's', 's', 0, 1};

}  // namespace

bool HasPassMark(Frame frame, const Packet& packet) {
  return frame.size() == packet.end + kPassMark.size() &&
         std::memcmp(frame.data() + packet.end, kPassMark.data(), kPassMark.size()) == 0;
}

size_t AddPassMark(std::span<std::byte> frame, const Packet& packet) {
  std::memcpy(frame.data() + packet.end, kPassMark.data(), kPassMark.size());
  return packet.end + kPassMark.size();
}

size_t CleanSyn(std::span<std::byte> frame, Packet packet) {
  if (CleanSynOptions(frame.subspan(packet.OptionsAt(), packet.OptionBytes())))
    FillTcpChecksums(frame, packet);
  // Only Fast Open carries data here, and a guest without the cookie repeats nothing of it.
  return packet.PayloadBytes() > 0 ? DropTcpPayload(frame.first(packet.end), &packet) : packet.end;
}

}  // namespace falcon
