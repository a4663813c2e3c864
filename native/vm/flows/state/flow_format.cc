#include "vm/flows/state/flow_format.h"

#include "os/crc32c.h"

namespace falcon {

uint32_t FlowEnvelope::Seal(std::span<std::byte> record) const {
  const uint64_t length = record.size() - kBytes;
  const uint32_t crc = Crc32c(record.subspan(kBytes));
  std::memcpy(record.data(), &magic, sizeof magic);
  std::memcpy(record.data() + 4, &version, sizeof version);
  std::memcpy(record.data() + 8, &length, sizeof length);
  std::memcpy(record.data() + 16, &crc, sizeof crc);
  return crc;
}

Status FlowEnvelope::Check(std::span<const std::byte> record, uint32_t* crc) const {
  const auto refuse = [](const char* why) { return Status("FLOW_STATE", why); };
  if (record.size() < kBytes) return refuse("shorter than its header");
  StateReader header(record.first(kBytes), 0);
  FlowEnvelope found{};
  uint64_t length = 0;
  header.Number(found.magic);
  header.Number(found.version);
  header.Number(length);
  header.Number(*crc);
  const auto body = record.subspan(kBytes);
  if (found.magic != magic) return refuse("no state of flows");
  if (found.version != version) return refuse("of another version");
  if (length != body.size()) return refuse("not as long as it says");
  if (*crc != Crc32c(body)) return refuse("checksum wrong");
  return Ok();
}

}  // namespace falcon
