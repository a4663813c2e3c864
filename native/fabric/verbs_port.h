// Which RDMA port a member uses, and how it is addressed right now. GID and P_Key indices move when
// addresses and partitions change, so a result is good for one connection.
#pragma once

#include "fabric/verbs_objects.h"

namespace falcon {

// The state of a port of an open device. `before` is the last result, or empty: a member that had
// the node's address takes no other, and one that had another IPv4 address prefers that.
[[nodiscard]] VerbsPort LookUpVerbsPort(const VerbsOptions& options, ibv_context* context,
                                        uint8_t number, const VerbsPort& before);

// Opens the device of the best port that `options` allow, even if that port is down: another one
// may lead to a network that RDMA must not use. For the same reason, a member that has used a port
// (`before`) leaves it only for the one with the node's address. Errors: VERBS_OPEN.
Status OpenVerbsDevice(const VerbsOptions& options, const VerbsPort& before, VerbsDevice* device,
                       VerbsPort* port);

// True if connections made with `one` still work with `other`.
[[nodiscard]] bool IsSameVerbsPath(const VerbsPort& one, const VerbsPort& other);

}  // namespace falcon
