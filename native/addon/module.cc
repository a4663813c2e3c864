// falcon.node, the addon that is shipped.
#include "addon/addon.h"

namespace falcon::addon {

NODE_API_MODULE(falcon, Init)

}  // namespace falcon::addon
