// What the two sides of a repair write to each other beside its epochs. Neither direction needs
// memory of its own: a primary acknowledges no epochs and a backup sends none, so the order takes
// the place of an acknowledgement, and the report that of the epochs (plane/stream/stream_link.h).
//
//   report = RepairReportHeader, ReportedPage*      ascending
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <vector>

#include "pages/part_hasher.h"
#include "plane/stream/stream_link.h"

namespace falcon {

struct RepairOrder {
  // Neither an op nor a StreamOffer has these bits, so no ring is mistaken for another.
  static constexpr uint64_t kIdBit = uint64_t{1} << 62;
  static constexpr uint64_t kReverseBit = uint64_t{1} << 61;

  uint64_t id = 0;  // also the `since` of the repair's epochs, and of their acknowledgements
  View view = 0;
  Op since = 0;  // the vm-sync of the backup's last session
  // The backup continues once it holds this epoch; 0: at once. Nothing: more epochs may follow.
  std::optional<uint64_t> last;

  [[nodiscard]] uint64_t report_stream() const { return id | kReverseBit; }
  [[nodiscard]] StreamAck AsAck() const;
  // The primary's last order in this view.
  [[nodiscard]] static std::optional<RepairOrder> Read(const StreamParts& parts);
};

struct RepairReportHeader {
  uint64_t pages;
  Op op;                   // the guest had been given the log up to here
  uint64_t devices_epoch;  // the backup has the device state of this epoch; 0: of none
  DigestKey key;
};
static_assert(sizeof(RepairReportHeader) == 56);

// A page that the backup's guest has written since the two were last equal.
struct ReportedPage {
  uint64_t page;
  std::array<uint64_t, PartHasher::kPartsMost> digests;
};
static_assert(sizeof(ReportedPage) == 72);

struct RepairReport {
  RepairReportHeader header{};
  std::vector<ReportedPage> pages;
};

// The most pages that one side may have to report or copy. More need the rounds of a session. A
// report fits its ring, so it needs no flow control.
[[nodiscard]] size_t RepairPagesMost(const StreamParts& parts);

// *report stays empty while `bytes` are only its beginning. Errors: SYNC_PEER.
Status ParseRepairReport(std::span<const std::byte> bytes, size_t guest_pages, size_t most,
                         std::optional<RepairReport>* report);

}  // namespace falcon
