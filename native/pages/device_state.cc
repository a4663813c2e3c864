#include "pages/device_state.h"

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstring>
#include <string_view>

#include "os/bytes.h"
#include "os/crc32c.h"
#include "pages/guest_memory.h"
#include "pages/page_set.h"

namespace falcon {
namespace {

constexpr std::string_view kStateMagic = "FALCVMST";
constexpr std::string_view kVariablesBlock = "system.flash1";
// Behind the magic: version, checksum and length.
constexpr size_t kHeaderRestBytes = 16;
constexpr size_t kChecksumAt = 12;
constexpr size_t kLengthAt = 16;  // the checksum covers all from here on
constexpr size_t kListedPageBytes = sizeof(uint32_t) + kPageBytes;
constexpr std::array<std::byte, kPageBytes> kZeroPage{};

// Whatever lies beyond the end reads as empty, or as 0.
class Reader {
 public:
  explicit Reader(std::span<const std::byte> bytes) : rest_(bytes) {}

  std::span<const std::byte> Take(uint64_t count) {
    cut_ = cut_ || count > rest_.size();
    if (cut_) return {};
    const auto taken = rest_.first(count);
    rest_ = rest_.subspan(count);
    return taken;
  }
  template <typename Number>
  Number Read() {
    Number number = 0;
    if (const auto bytes = Take(sizeof number); !cut_)
      std::memcpy(&number, bytes.data(), sizeof number);
    return number;
  }
  std::span<const std::byte> Text() { return Take(Read<uint32_t>()); }

  [[nodiscard]] bool cut() const { return cut_; }
  [[nodiscard]] std::span<const std::byte> rest() const { return rest_; }

 private:
  std::span<const std::byte> rest_;
  bool cut_ = false;
};

bool Equals(std::span<const std::byte> bytes, std::string_view text) {
  return std::ranges::equal(bytes, std::as_bytes(std::span(text)));
}

// Leaves the reader at the memory blocks. Empty: the file is malformed.
std::span<const std::byte> TakeDeviceList(Reader* file) {
  if (!Equals(file->Take(kStateMagic.size()), kStateMagic)) return {};
  file->Take(kHeaderRestBytes);
  const auto list = file->rest();
  file->Text();                                     // the machine type
  file->Take(sizeof(uint32_t) + sizeof(uint64_t));  // its vCPUs and its RAM
  for (auto count = file->Read<uint32_t>(); count > 0 && !file->cut(); --count) {
    file->Text();
    file->Take(2 * sizeof(uint32_t));
  }
  return list.first(file->cut() ? 0 : list.size() - file->rest().size());
}

std::vector<const std::byte*> PagesOf(Reader listed, size_t pages) {
  std::vector<const std::byte*> contents(pages, kZeroPage.data());
  while (!listed.rest().empty()) {
    const auto index = listed.Read<uint32_t>();
    if (index >= pages) return {};
    contents[index] = listed.Take(kPageBytes).data();
  }
  return contents;
}

// Appends the next memory block of the file.
void AppendBlock(Reader* file, std::vector<std::byte>* out) {
  const auto head = file->rest();
  file->Text();
  file->Take(sizeof(uint64_t));
  auto listed = file->Take(file->Read<uint32_t>() * kListedPageBytes);
  if (file->cut()) return;
  Append(out, head.first(static_cast<size_t>(listed.data() - head.data())));
  const size_t count_at = out->size() - sizeof(uint32_t);
  uint32_t count = 0;
  for (; !listed.empty(); listed = listed.subspan(kListedPageBytes)) {
    if (IsZeroPage(&listed[sizeof(uint32_t)])) continue;
    Append(out, listed.first(kListedPageBytes));
    ++count;
  }
  std::memcpy(&(*out)[count_at], &count, sizeof count);
}

}  // namespace

std::vector<std::byte> WithoutZeroPages(std::span<const std::byte> state) {
  Reader file(state);
  const bool has_devices = !TakeDeviceList(&file).empty();
  auto blocks = file.Read<uint32_t>();
  std::vector<std::byte> out;
  Append(&out, state.first(state.size() - file.rest().size()));
  for (; has_devices && blocks > 0 && !file.cut(); --blocks) AppendBlock(&file, &out);
  Append(&out, file.rest());
  if (file.cut() || out.size() == state.size()) return {state.begin(), state.end()};
  const uint64_t length = out.size();
  std::memcpy(&out[kLengthAt], &length, sizeof length);
  const uint32_t checksum = Crc32c(std::span(out).subspan(kLengthAt));
  std::memcpy(&out[kChecksumAt], &checksum, sizeof checksum);
  return out;
}

std::span<const std::byte> DeviceListOf(std::span<const std::byte> state) {
  Reader file(state);
  return TakeDeviceList(&file);
}

std::vector<const std::byte*> VariablesOf(std::span<const std::byte> state, size_t pages) {
  Reader file(state);
  if (TakeDeviceList(&file).empty()) return {};
  for (auto count = file.Read<uint32_t>(); count > 0; --count) {
    const auto name = file.Text();
    const auto bytes = file.Read<uint64_t>();
    const auto listed = file.Take(file.Read<uint32_t>() * kListedPageBytes);
    if (file.cut()) break;
    if (Equals(name, kVariablesBlock) && bytes == pages * kPageBytes)
      return PagesOf(Reader(listed), pages);
  }
  return {};
}

}  // namespace falcon
