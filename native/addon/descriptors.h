// Unix and netlink sockets as plain descriptors, which Node.js can neither make nor pass.
#pragma once

#include <napi.h>

#include <vector>

#include "os/unique_fd.h"

namespace falcon::addon {

// Adds socketPair, listenAt, receiveDescriptors and netfilterSocket.
void ExportDescriptors(Napi::Env env, Napi::Object exports);

// Of an array of numbers; none of anything else.
[[nodiscard]] std::vector<int> DescriptorsOf(const Napi::Value& value);
[[nodiscard]] UniqueFd Duplicate(int fd);

}  // namespace falcon::addon
