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
#include <utility>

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
    size_t count = 0;
    for (size_t i = 0; i < writes.size(); ++i) {
      void* aligned = std::memcpy(buffer_.data() + i * kPageBytes, writes[i].content, kPageBytes);
      if (i == 0 || writes[i].page != writes[i - 1].page + 1) {
        iocb& request = requests[count];
        request.aio_lio_opcode = IOCB_CMD_PWRITE;
        request.aio_fildes = static_cast<uint32_t>(fd);
        request.aio_buf = reinterpret_cast<uintptr_t>(aligned);
        request.aio_offset = static_cast<int64_t>(writes[i].page * kPageBytes);
        request.aio_data = count;
        list[count++] = &request;
      }
      requests[count - 1].aio_nbytes += kPageBytes;
    }
    const int64_t submitted = syscall(SYS_io_submit, context_, count, list.data());
    std::array<io_event, kDirectWritePages> events{};
    for (int64_t done = 0; done < submitted;) {
      const int64_t left = submitted - done;
      const int64_t got =
          syscall(SYS_io_getevents, context_, left, left, events.data() + done, nullptr);
      FALCON_CHECK(got >= 0 || errno == EINTR);
      done += std::max<int64_t>(got, 0);
    }
    const auto is_whole = [&requests](const io_event& one) {
      return std::cmp_equal(one.res, requests[one.data].aio_nbytes);
    };
    // The event of a request that was not submitted is empty.
    return std::ranges::all_of(std::span(events).first(count), is_whole);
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
