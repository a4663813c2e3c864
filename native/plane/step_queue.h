// Work that the data plane's thread does in bounded steps, so that it renews the lease in between.
// Jobs run in order. One that needs a single step and finds none ahead is done at once.
#pragma once

#include <deque>
#include <functional>
#include <utility>

namespace falcon {

class StepQueue {
 public:
  // `step` is called until it returns true. It must not call Add or Clear.
  void Add(std::function<bool()> step) {
    jobs_.push_back(std::move(step));
    if (jobs_.size() == 1) Step();
  }

  // If a job is unfinished, queues `command` behind all jobs and returns true. The command may ask
  // again when its turn has come.
  template <typename Command>
  [[nodiscard]] bool Defers(Command command) {
    if (empty() || stepping_) return false;
    jobs_.emplace_back([command = std::move(command)] {
      command();
      return true;
    });
    return true;
  }

  void Step() {
    if (empty()) return;
    stepping_ = true;
    if (jobs_.front()()) jobs_.pop_front();
    stepping_ = false;
  }

  void Clear() { jobs_.clear(); }
  [[nodiscard]] bool empty() const { return jobs_.empty(); }

 private:
  std::deque<std::function<bool()>> jobs_;
  bool stepping_ = false;
};

}  // namespace falcon
