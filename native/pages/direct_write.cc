#include "pages/direct_write.h"

#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/magic.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

#include "os/check.h"
#include "os/mapped_memory.h"
#include "pages/page_set.h"

namespace falcon {
namespace {

class AioQueue {
 public:
  // If that fails, so does every submission.
  AioQueue() { syscall(SYS_io_setup, kDirectWritePages, &context_); }
  ~AioQueue() { syscall(SYS_io_destroy, context_); }
  AioQueue(const AioQueue&) = delete;
  AioQueue& operator=(const AioQueue&) = delete;

  bool Write(int fd, std::span<const PageWrite> writes) {
    std::array<iocb, kDirectWritePages> requests{};
    std::array<iocb*, kDirectWritePages> list{};
    for (size_t i = 0; i < writes.size(); ++i) {
      void* aligned = std::memcpy(buffer_.data() + i * kPageBytes, writes[i].content, kPageBytes);
      requests[i].aio_lio_opcode = IOCB_CMD_PWRITE;
      requests[i].aio_fildes = static_cast<uint32_t>(fd);
      requests[i].aio_buf = reinterpret_cast<uintptr_t>(aligned);
      requests[i].aio_nbytes = kPageBytes;
      requests[i].aio_offset = static_cast<int64_t>(writes[i].page * kPageBytes);
      list[i] = &requests[i];
    }
    const int64_t submitted = syscall(SYS_io_submit, context_, list.size(), list.data());
    std::array<io_event, kDirectWritePages> events{};
    for (int64_t done = 0; done < submitted;) {
      const int64_t left = submitted - done;
      const int64_t got =
          syscall(SYS_io_getevents, context_, left, left, events.data() + done, nullptr);
      FALCON_CHECK(got >= 0 || errno == EINTR);
      done += std::max<int64_t>(got, 0);
    }
    return std::ranges::all_of(events, [](const io_event& one) { return one.res == kPageBytes; });
  }

 private:
  aio_context_t context_ = 0;
  MappedMemory buffer_{kDirectWritePages * kPageBytes};
};

}  // namespace

bool AllowsDirectWrites(int fd) {
  // These invalidate the page cache, which QEMU reads, both before and after a direct write.
  struct statfs volume {};
  return fstatfs(fd, &volume) == 0 &&
         (volume.f_type == EXT4_SUPER_MAGIC || volume.f_type == XFS_SUPER_MAGIC);
}

bool WriteDirectly(int fd, std::span<const PageWrite, kDirectWritePages> writes) {
  const int flags = fcntl(fd, F_GETFL);
  if (fcntl(fd, F_SETFL, flags | O_DIRECT) != 0) return false;
  // Destroying one waits for RCU, which must not delay a failover.
  thread_local AioQueue queue;
  const bool written = queue.Write(fd, writes);
  FALCON_CHECK(fcntl(fd, F_SETFL, flags) == 0);
  return written;
}

}  // namespace falcon
