// Reads the file of falcon-save-state (native/qemu/migration/falcon-state.c) as far as falcond
// needs to. QEMU is not trusted: a file that is malformed has no devices and no variables.
#pragma once

#include <cstddef>
#include <span>
#include <vector>

namespace falcon {

// The part that lists the machine's devices.
[[nodiscard]] std::span<const std::byte> DeviceListOf(std::span<const std::byte> state);

// Each page of the flash with the UEFI variables. Empty unless there is one of `pages` pages.
[[nodiscard]] std::vector<const std::byte*> VariablesOf(std::span<const std::byte> state,
                                                        size_t pages);

// The same state without the zero pages that a checkpoint lists, such as those of video memory. One
// that is malformed stays as it is.
[[nodiscard]] std::vector<std::byte> WithoutZeroPages(std::span<const std::byte> state);

}  // namespace falcon
