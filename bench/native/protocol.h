// What the client and the guest of bench-native agree on.
#pragma once

#include <stdint.h>

enum { kEchoPort = 7, kControlPort = 8, kUploadPort = 9, kDownloadPort = 19 };
enum Work { kNoWork, kWords, kPages, kHotPages, kFrames, kDiskWrites, kDiskFlushes, kServe, kSpin };

// A datagram to kControlPort sets the guest's work. The reply has `done` filled in.
typedef struct {
  uint32_t work;
  uint32_t cycles_apart;  // of the TSC; with kServe, for each echo
  uint32_t done;          // operations of any kind since the boot
  uint32_t unused;
} Control;
