// Helpers for tests of a session between the two planes of a Pair.
#pragma once

#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <string>

#include "os/check.h"
#include "plane_pair.h"

namespace falcon::test {

// A grant that a plane reported when it opened its side. `which`: 0 for the inbox, 1 for memory.
inline std::string Opened(const Member& m, size_t which) {
  for (const PlaneEvent& event : m.plane->events()) {
    if (event.kind != PlaneEvent::Kind::kTransferOpened) continue;
    std::string text(event.bytes.size(), '\0');
    std::memcpy(text.data(), event.bytes.data(), text.size());
    const size_t inbox = static_cast<uint8_t>(text[0]) | static_cast<size_t>(text[1]) << 8;
    return which == 0 ? text.substr(2, inbox) : text.substr(2 + inbox);
  }
  return {};
}

// A temporary folder, which is removed even if a test ends early.
class Folder {
 public:
  Folder() { FALCON_CHECK(mkdtemp(path_.data()) != nullptr); }
  ~Folder() { std::filesystem::remove_all(path_); }
  Folder(const Folder&) = delete;
  Folder& operator=(const Folder&) = delete;
  [[nodiscard]] const std::string& path() const { return path_; }

 private:
  std::string path_ = "/dev/shm/falcon-plane-XXXXXX";
};

inline TransferOptions SessionOf(size_t ram_bytes) {
  TransferOptions options;
  options.session = 5;
  options.ram_bytes = ram_bytes;
  options.key = MakeDigestKey();
  return options;
}

}  // namespace falcon::test
