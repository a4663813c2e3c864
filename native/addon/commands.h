// The data plane's commands, the same for a real replica and for one in the simulator.
// PlaneCommands in src/adapters/addon/native-plane.ts has their fields.
#pragma once

#include <napi.h>

#include <functional>

#include "plane/data_plane.h"

namespace falcon::addon {

using Command = std::function<void(DataPlane&)>;

// Empty, with a TypeError thrown: the name is unknown, or a field is missing or of another type.
[[nodiscard]] Command ReadCommand(const Napi::Value& name, const Napi::Value& fields);

}  // namespace falcon::addon
