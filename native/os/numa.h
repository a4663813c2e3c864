// Keeps automatic NUMA balancing away from a guest's memory. Its scan unmaps pages, KVM maps them
// writable again on the next read, and the dirty log then reports pages that were only read.
#pragma once

#include <cstddef>

namespace falcon {

// Gives the first `bytes` of a tmpfs file the policy MPOL_LOCAL, for every process that maps it.
// Pages are placed as before, but the scan skips memory with an explicit policy. Does nothing if
// the mount or this thread already has a policy, or if the kernel supports none.
void ExemptFromNumaBalancing(int fd, size_t bytes);

}  // namespace falcon
