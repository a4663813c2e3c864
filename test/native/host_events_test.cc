// What the kernel says comes record by record, and what it had said before does not.
#include "os/host_events.h"

#include <fcntl.h>
#include <sched.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <condition_variable>
#include <cstdlib>
#include <mutex>

#include "check.h"
#include "wait_until.h"

namespace falcon::test {
namespace {

using Source = HostEvents::Source;

class Place {
 public:
  Place() {
    char name[] = "/tmp/falcon-events-XXXXXX";
    directory_ = mkdtemp(name);
  }
  ~Place() {
    for (const std::string& path : paths_) unlink(path.c_str());
    rmdir(directory_.c_str());
  }
  std::string Pipe(const char* name) {
    paths_.push_back(directory_ + "/" + name);
    if (mkfifo(paths_.back().c_str(), 0600) != 0) return {};
    return paths_.back();
  }

 private:
  std::string directory_;
  std::vector<std::string> paths_;
};

class Heard {
 public:
  HostEvents::Sink Sink() {
    return [this](Source, std::string_view text) {
      const std::lock_guard<std::mutex> lock(mutex_);
      texts_.emplace_back(text);
      more_.notify_all();
    };
  }
  // Up to the moment when there are so many.
  std::vector<std::string> Wait(size_t count) {
    std::unique_lock<std::mutex> lock(mutex_);
    more_.wait_for(lock, std::chrono::seconds(20), [&] { return texts_.size() >= count; });
    return texts_;
  }
  bool WaitFor(const std::string& text) {
    std::unique_lock<std::mutex> lock(mutex_);
    return more_.wait_for(lock, std::chrono::seconds(20),
                          [&] { return std::ranges::find(texts_, text) != texts_.end(); });
  }

 private:
  std::mutex mutex_;
  std::condition_variable more_;
  std::vector<std::string> texts_;
};

bool Say(int fd, const std::string& text) {
  return write(fd, text.data(), text.size()) == static_cast<ssize_t>(text.size());
}

TEST(a_trace_is_cut_into_lines_however_it_comes) {
  Place place;
  const std::string path = place.Pipe("trace");
  HostEvents events;
  REQUIRE(events.OpenTrace(path).ok());
  const UniqueFd kernel(open(path.c_str(), O_WRONLY));
  Heard heard;
  REQUIRE(events.Start(heard.Sink()).ok());
  CHECK(Say(kernel.get(), "one\ntw"));
  CHECK(heard.Wait(1) == std::vector<std::string>{"one"});
  CHECK(Say(kernel.get(), "o\n"));
  CHECK(heard.Wait(2).back() == "two");
  // A line that does not end is given up, and those behind it are not.
  CHECK(Say(kernel.get(), std::string(20000, 'x')));
  REQUIRE(WaitUntil([&] {
    int unread = 0;
    return ioctl(kernel.get(), FIONREAD, &unread) == 0 && unread == 0;
  }));
  CHECK(Say(kernel.get(), "\nthree\n"));
  for (size_t count = 3; heard.Wait(count).back() != "three" && count < 5; ++count) {
  }
  CHECK(heard.Wait(3).back() == "three");
}

TEST(a_record_of_the_log_is_its_first_line) {
  Place place;
  const std::string path = place.Pipe("log");
  HostEvents events;
  REQUIRE(events.OpenLog(path).ok());
  const UniqueFd kernel(open(path.c_str(), O_WRONLY));
  Heard heard;
  REQUIRE(events.Start(heard.Sink()).ok());
  CHECK(Say(kernel.get(), "3,7,9,-;it burns\n SUBSYSTEM=pci\n"));
  CHECK(heard.Wait(1) == std::vector<std::string>{"3,7,9,-;it burns"});
}

TEST(a_pulled_cable_is_told_of) {
  // A network of its own, with a cable that has two ends.
  if (unshare(CLONE_NEWNET) != 0) return void(SkipReason() = "needs root, for a network namespace");
  HostEvents events;
  REQUIRE(events.OpenLinks().ok());
  Heard heard;
  REQUIRE(events.Start(heard.Sink()).ok());
  REQUIRE(std::system("ip link add card type veth peer name far && ip link set card up && ip link "
                      "set far up") == 0);
  REQUIRE(heard.WaitFor("card up"));
  CHECK(std::system("ip link set far down") == 0);
  CHECK(heard.WaitFor("card down"));
}

TEST(what_is_not_there_is_told) {
  HostEvents events;
  CHECK(std::string_view(events.OpenLog("/nonexistent").code()) == "HOST_EVENTS");
  CHECK(std::string_view(events.OpenTrace("/nonexistent").code()) == "HOST_EVENTS");
  events.Stop();
}

}  // namespace
}  // namespace falcon::test

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
