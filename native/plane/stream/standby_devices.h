// The device state of a passive backup's last epoch, as the file that QEMU would load.
#pragma once

#include <cstddef>
#include <functional>
#include <span>
#include <string>
#include <vector>

#include "plane/stream/epoch.h"

namespace falcon {

class StandbyDevices {
 public:
  using PageSink = std::function<void(size_t page, const std::byte* content)>;

  // `variable_pages`: of the VM's UEFI variables; 0: it has none.
  StandbyDevices(std::string path, size_t variable_pages);

  // Returns whether the epoch has another set of devices than the one before, or is the first.
  bool Apply(const ParsedEpoch& epoch);
  // The pages of the UEFI variables that have changed since the last call. The first has all.
  void TakeVariables(const PageSink& sink);
  // The guest has run since, and may have written the variables. If the next call finds a change,
  // it has all pages.
  void GuestHasRun() { guest_has_run_ = true; }
  // Without `whole`, nobody else has written the file since the last call. Errors: SYNC_MEMORY.
  [[nodiscard]] Status WriteFile(bool whole);

 private:
  [[nodiscard]] std::span<const std::byte> state() const { return std::span(pages_).first(bytes_); }

  std::string path_;
  size_t variable_pages_;
  std::vector<std::byte> pages_;  // it never shrinks
  size_t bytes_ = 0;
  std::vector<bool> in_file_;  // for each page
  std::vector<std::byte> device_list_;
  std::vector<std::byte> variables_;  // as they were taken last
  bool guest_has_run_ = false;
};

}  // namespace falcon
