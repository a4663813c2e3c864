// write-block MODE DEVICE INDEX: writes standard input as the 4 KiB block of that index, past the
// guest's page cache.
//   plain   and does nothing else
//   flush   and flushes the disk
//   fua     with Force Unit Access. virtio-blk has none, so Linux sends a flush there
#define _GNU_SOURCE  // NOLINT(bugprone-reserved-identifier)
#include <fcntl.h>
#include <scsi/sg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum { kBlockBytes = 4096, kSectorsPerBlock = 8, kWrite10 = 0x2a, kFua = 0x08, kTimeoutMs = 30000 };

static _Alignas(kBlockBytes) char block[kBlockBytes];

static bool write_block(const char* device, int flags, long index, bool flush) {
  const int fd = open(device, O_WRONLY | O_DIRECT | flags);
  return fd >= 0 && pwrite(fd, block, kBlockBytes, index * kBlockBytes) == kBlockBytes &&
         (!flush || fdatasync(fd) == 0);
}

// Linux itself sets FUA only on disks that advertise it.
static bool write_scsi_fua(const char* device, long index) {
  const long sector = index * kSectorsPerBlock;
  unsigned char command[10] = {kWrite10, kFua};
  command[4] = (unsigned char)(sector >> 8);
  command[5] = (unsigned char)sector;
  command[8] = kSectorsPerBlock;
  sg_io_hdr_t request = {.interface_id = 'S',
                         .dxfer_direction = SG_DXFER_TO_DEV,
                         .cmd_len = sizeof command,
                         .dxfer_len = kBlockBytes,
                         .dxferp = block,
                         .cmdp = command,
                         .timeout = kTimeoutMs};
  const int fd = open(device, O_RDWR);
  return fd >= 0 && ioctl(fd, SG_IO, &request) == 0 &&
         (request.info & SG_INFO_OK_MASK) == SG_INFO_OK;
}

int main(int count, char** words) {
  if (count != 4 || read(STDIN_FILENO, block, kBlockBytes) <= 0) return 2;
  const char* mode = words[1];
  const char* device = words[2];
  const long index = strtol(words[3], NULL, 10);
  const bool fua = strcmp(mode, "fua") == 0;
  const bool written =
      fua && strstr(device, "/sd") != NULL
          ? write_scsi_fua(device, index)
          : write_block(device, fua ? O_DSYNC : 0, index, strcmp(mode, "flush") == 0);
  if (!written) perror(device);
  return written ? 0 : 1;
}
