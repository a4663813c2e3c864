// While a FailingWrites exists, each pwrite() of its thread fails as on a full volume.
#pragma once

namespace falcon::sim {

class FailingWrites {
 public:
  FailingWrites();
  ~FailingWrites();
  FailingWrites(const FailingWrites&) = delete;
  FailingWrites& operator=(const FailingWrites&) = delete;
};

}  // namespace falcon::sim
