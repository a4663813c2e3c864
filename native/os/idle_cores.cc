#include "os/idle_cores.h"

#include <unistd.h>

#include <fstream>
#include <string>
#include <utility>

namespace falcon {

bool IdleCores::HadOne(Nanoseconds now) {
  // "cpu USER NICE SYSTEM IDLE IOWAIT ...", in ticks of all cores together.
  std::ifstream stat("/proc/stat");
  std::string name;
  int64_t busy = 0;
  int64_t idle = 0;
  int64_t iowait = 0;
  if (!(stat >> name >> busy >> busy >> busy >> idle >> iowait)) return false;
  const Nanoseconds before =
      std::exchange(idle_, (idle + iowait) * (kSecond / sysconf(_SC_CLK_TCK)));
  const Nanoseconds since = std::exchange(looked_at_, now);
  return since != 0 && idle_ - before >= now - since;
}

}  // namespace falcon
