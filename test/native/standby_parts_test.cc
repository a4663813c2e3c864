// A passive backup's memory under a hold, and what it reads of a device state.
#include <stdlib.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "check.h"
#include "os/bytes.h"
#include "pages/device_state.h"
#include "plane/stream/standby_devices.h"
#include "plane/stream/standby_memory.h"

namespace {

using falcon::kPageBytes;
using Bytes = std::vector<std::byte>;

constexpr uint64_t kWholePage = ~uint64_t{0};
constexpr size_t kVariablePages = 3;

template <typename Number>
void Put(Bytes* file, Number number) {
  falcon::Append(file, std::as_bytes(std::span(&number, 1)));
}

void PutText(Bytes* file, std::string_view text) {
  Put(file, static_cast<uint32_t>(text.size()));
  falcon::Append(file, std::as_bytes(std::span(text)));
}

// A state with these devices, whose flash has `value` all over the page `index`.
Bytes StateWith(const std::vector<std::string_view>& devices, uint32_t index, int value) {
  Bytes file;
  falcon::Append(&file, std::as_bytes(std::span(std::string_view("FALCVMST"))));
  file.resize(24);
  PutText(&file, "pc");
  Put<uint32_t>(&file, 1);
  Put<uint64_t>(&file, 1 << 20);
  Put(&file, static_cast<uint32_t>(devices.size()));
  for (const std::string_view device : devices) {
    PutText(&file, device);
    Put<uint64_t>(&file, 0);
  }
  Put<uint32_t>(&file, 1);
  PutText(&file, "system.flash1");
  Put<uint64_t>(&file, kVariablePages * kPageBytes);
  Put<uint32_t>(&file, 1);
  Put(&file, index);
  file.resize(file.size() + kPageBytes, static_cast<std::byte>(value));
  return file;
}

bool Apply(falcon::StandbyDevices* devices, Bytes state) {
  falcon::ParsedEpoch epoch;
  epoch.header.device_bytes = state.size();
  state.resize((state.size() / kPageBytes + 1) * kPageBytes);
  for (size_t page = 0; page < state.size() / kPageBytes; ++page)
    epoch.changes.push_back(
        {FALCON_CHECKPOINT_DEVICE_PAGE | page, kWholePage, &state[page * kPageBytes]});
  return devices->Apply(epoch);
}

std::vector<std::pair<size_t, int>> Taken(falcon::StandbyDevices* devices) {
  std::vector<std::pair<size_t, int>> pages;
  devices->TakeVariables([&](size_t page, const std::byte* content) {
    pages.emplace_back(page, static_cast<int>(*content));
  });
  return pages;
}

TEST(another_set_of_devices_is_noticed) {
  falcon::StandbyDevices devices("", 0);
  CHECK(Apply(&devices, StateWith({"nic", "disk"}, 0, 1)));
  CHECK(!Apply(&devices, StateWith({"nic", "disk"}, 1, 2)));
  CHECK(Apply(&devices, StateWith({"nic"}, 1, 2)));
}

TEST(only_changed_pages_of_the_variables_are_taken) {
  using Pages = std::vector<std::pair<size_t, int>>;
  falcon::StandbyDevices devices("", kVariablePages);
  Apply(&devices, StateWith({"nic"}, 1, 7));
  CHECK((Taken(&devices) == Pages{{0, 0}, {1, 7}, {2, 0}}));
  CHECK(Taken(&devices).empty());
  Apply(&devices, StateWith({"nic"}, 2, 8));
  CHECK((Taken(&devices) == Pages{{1, 0}, {2, 8}}));
}

TEST(a_malformed_state_has_no_variables) {
  const Bytes whole = StateWith({"nic"}, 1, 7);
  CHECK(falcon::VariablesOf(whole, kVariablePages).size() == kVariablePages);
  CHECK(falcon::VariablesOf(whole, kVariablePages + 1).empty());
  CHECK(falcon::VariablesOf(StateWith({"nic"}, kVariablePages, 7), kVariablePages).empty());
  for (size_t bytes = 0; bytes < whole.size(); ++bytes)
    CHECK(falcon::VariablesOf(std::span(whole).first(bytes), kVariablePages).empty());
}

TEST(a_state_is_sent_without_its_zero_pages) {
  const Bytes written = StateWith({"nic"}, 1, 7);
  CHECK(falcon::WithoutZeroPages(written) == written);
  const Bytes zeroed = StateWith({"nic"}, 1, 0);
  const Bytes shorter = falcon::WithoutZeroPages(zeroed);
  CHECK(shorter.size() == zeroed.size() - sizeof(uint32_t) - kPageBytes);
  CHECK(falcon::VariablesOf(shorter, kVariablePages).size() == kVariablePages);
  for (size_t bytes = 0; bytes < zeroed.size(); ++bytes)
    CHECK(falcon::WithoutZeroPages(std::span(zeroed).first(bytes)).size() == bytes);
}

TEST(held_memory_stays_at_its_epoch_and_then_catches_up) {
  char directory[] = "/dev/shm/falcon-ram-XXXXXX";
  REQUIRE(mkdtemp(directory) != nullptr);
  const std::string path = std::string(directory) + "/ram";
  falcon::GuestMemory file;
  CHECK(falcon::GuestMemory::Create(path, 64 * kPageBytes, &file).ok());
  unlink(path.c_str());
  rmdir(directory);
  REQUIRE(file.ok());
  const std::span<const std::byte> ram = file.ram();
  falcon::StandbyMemory memory(std::make_shared<falcon::GuestMemory>(std::move(file)));
  const auto write = [&](uint64_t page, uint64_t mask, int value) {
    const Bytes blocks(kPageBytes, static_cast<std::byte>(value));
    const falcon::PageChange change{page, mask, blocks.data()};
    memory.Apply({&change, 1});
  };
  const auto ends = [&](size_t page) {
    return std::pair(static_cast<int>(ram[page * kPageBytes]),
                     static_cast<int>(ram[(page + 1) * kPageBytes - 1]));
  };

  write(1, kWholePage, 1);
  memory.Hold();
  write(1, 1, 2);
  write(2, kWholePage, 3);
  CHECK(memory.Drain(10) == 0);
  CHECK((ends(1) == std::pair(1, 1) && ends(2) == std::pair(0, 0)));

  memory.Release();
  write(2, 1, 4);
  write(3, kWholePage, 5);
  CHECK(memory.Drain(10) == 2);
  CHECK((ends(1) == std::pair(2, 1) && ends(2) == std::pair(4, 3) && ends(3) == std::pair(5, 5)));
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
