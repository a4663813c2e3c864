#include "plane/repair/repair_messages.h"

#include <algorithm>
#include <cstring>

namespace falcon {
namespace {

// The primary's pause copies about as many.
constexpr size_t kPagesMost = 8192;

}  // namespace

StreamAck RepairOrder::AsAck() const {
  return {.since = id | kReverseBit,
          .consumed = since,
          .epoch = last.value_or(0),
          .ended = last.has_value() ? 1U : 0U,
          .syncs = view};
}

std::optional<RepairOrder> RepairOrder::Read(const StreamParts& parts) {
  const Replication& replication = *parts.replication;
  if (replication.role() != PlaneRole::kFollowing) return std::nullopt;
  const std::optional<StreamAck> words = ReadStreamAck(parts, replication.primary());
  constexpr uint64_t kBits = kIdBit | kReverseBit;
  if (!words.has_value() || (words->since & kBits) != kBits || words->syncs != replication.view())
    return std::nullopt;
  RepairOrder order{words->since & ~kReverseBit, words->syncs, words->consumed, std::nullopt};
  if (words->ended != 0) order.last = words->epoch;
  return order;
}

size_t RepairPagesMost(const StreamParts& parts) {
  const size_t fit = parts.options->stream_ring_bytes * 3 / 4 / sizeof(ReportedPage);
  return std::min({kPagesMost, parts.port->checkpoints().size().budget, fit});
}

Status ParseRepairReport(std::span<const std::byte> bytes, size_t guest_pages, size_t most,
                         std::optional<RepairReport>* report) {
  RepairReport parsed;
  if (bytes.size() < sizeof parsed.header) return Ok();
  std::memcpy(&parsed.header, bytes.data(), sizeof parsed.header);
  if (parsed.header.pages > most) return {"SYNC_PEER", "a report has too many pages"};
  const auto listed = bytes.subspan(sizeof parsed.header);
  const size_t expected = parsed.header.pages * sizeof(ReportedPage);
  if (listed.size() < expected) return Ok();
  if (listed.size() > expected) return {"SYNC_PEER", "something follows a report"};
  parsed.pages.resize(parsed.header.pages);
  std::ranges::copy(listed, std::as_writable_bytes(std::span(parsed.pages)).begin());
  const bool ascends = std::ranges::adjacent_find(parsed.pages, std::greater_equal(),
                                                  &ReportedPage::page) == parsed.pages.end();
  if (!ascends || (!parsed.pages.empty() && parsed.pages.back().page >= guest_pages))
    return {"SYNC_PEER", "a report has a page outside the guest, or out of order"};
  *report = std::move(parsed);
  return Ok();
}

}  // namespace falcon
