#include "plane/stream/standby_devices.h"

#include <fcntl.h>

#include <algorithm>
#include <cstring>
#include <utility>

#include "os/memory_file.h"
#include "pages/device_state.h"
#include "pages/file_io.h"

namespace falcon {

StandbyDevices::StandbyDevices(std::string path, size_t variable_pages)
    : path_(std::move(path)), variable_pages_(variable_pages) {}

bool StandbyDevices::Apply(const ParsedEpoch& epoch) {
  const bool first = pages_.empty();
  const size_t before = std::exchange(bytes_, epoch.header.device_bytes);
  const size_t pages = (bytes_ + kPageBytes - 1) / kPageBytes;
  pages_.resize(std::max(pages_.size(), pages * kPageBytes));
  // The file has only a part of its last page.
  if (before != bytes_) in_file_.resize(std::min(before, bytes_) / kPageBytes);
  in_file_.resize(pages);
  for (const PageChange& change : epoch.changes) {
    if (!GuestShape::IsDevice(change.page)) continue;
    const size_t page = GuestShape::DeviceIndex(change.page);
    change.ApplyTo(&pages_[page * kPageBytes]);
    in_file_[page] = false;
  }
  const auto list = DeviceListOf(state());
  if (!first && std::ranges::equal(list, device_list_)) return false;
  device_list_.assign(list.begin(), list.end());
  return true;
}

void StandbyDevices::TakeVariables(const PageSink& sink) {
  if (variable_pages_ == 0) return;
  const std::vector<const std::byte*> contents = VariablesOf(state(), variable_pages_);
  const size_t known = variables_.size() / kPageBytes;
  if (!contents.empty()) variables_.resize(contents.size() * kPageBytes);
  const auto has_changed = [&](size_t page) {
    return page >= known ||
           std::memcmp(&variables_[page * kPageBytes], contents[page], kPageBytes) != 0;
  };
  bool all = false;
  for (size_t page = 0; guest_has_run_ && !all && page < contents.size(); ++page)
    all = has_changed(page);
  guest_has_run_ = guest_has_run_ && !all;
  for (size_t page = 0; page < contents.size(); ++page) {
    if (!all && !has_changed(page)) continue;
    std::byte* taken = &variables_[page * kPageBytes];
    std::memcpy(taken, contents[page], kPageBytes);
    sink(page, taken);
  }
}

Status StandbyDevices::WriteFile(bool whole) {
  const auto failed = [this](int error) -> Status {
    return {"SYNC_MEMORY", ErrnoText("write " + path_, error)};
  };
  const UniqueFd fd = OpenMemoryFile(path_, O_WRONLY | O_CREAT);
  if (!fd.valid() || ftruncate(fd.get(), static_cast<off_t>(bytes_)) != 0) return failed(errno);
  if (whole) in_file_.assign(in_file_.size(), false);
  for (auto from = std::ranges::find(in_file_, false); from != in_file_.end();) {
    const auto to = std::find(from, in_file_.end(), true);
    const size_t at = static_cast<size_t>(from - in_file_.begin()) * kPageBytes;
    const size_t bytes = std::min(static_cast<size_t>(to - from) * kPageBytes, bytes_ - at);
    if (const int error = ReadOrWriteAll(pwrite, fd.get(), at, state().subspan(at, bytes)))
      return failed(error);
    std::fill(from, to, true);
    from = std::find(to, in_file_.end(), false);
  }
  return Ok();
}

}  // namespace falcon
