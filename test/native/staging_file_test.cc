// The file that a resync's target stages pages in is kept between sessions.
#include <sys/statvfs.h>
#include <sys/vfs.h>

#include <filesystem>

#include "check.h"
#include "plane/transfer/standing.h"

namespace {

constexpr size_t kPages = 256;
size_t free_pages = 2 * kPages;

}  // namespace

// Replaces the C library's in this program. A memfd's file system has no blocks.
extern "C" int fstatvfs(int fd, struct statvfs* volume) noexcept {
  struct statfs real {};
  const int result = fstatfs(fd, &real);
  *volume = {};
  volume->f_frsize = falcon::kPageBytes;
  volume->f_blocks = real.f_blocks;
  volume->f_bavail = free_pages;
  return result;
}

TEST(it_moves_to_a_memfd_once_its_file_system_is_full) {
  const std::string path = "/dev/shm/falcon-staging-" + std::to_string(getpid());
  falcon::Beside staging;
  // The mark shows whether the file is the one of the session before.
  const auto is_reused = [&] {
    CHECK(staging.Make(path, kPages * falcon::kPageBytes, false));
    return std::exchange(staging.memory().trailer()[0], std::byte{1}) == std::byte{1};
  };
  CHECK(!is_reused());
  CHECK(is_reused());
  free_pages = 1;
  CHECK(!is_reused());
  CHECK(std::filesystem::is_symlink(path));
  CHECK(is_reused());
  falcon::PageSet all(kPages);
  all.SetAll();
  CHECK(staging.Reserve(all, [] { return true; }).ok());
}

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
