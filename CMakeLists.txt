cmake_minimum_required(VERSION 3.20)
project(falcon LANGUAGES C CXX)

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo)
endif()

# cmake-js overrides CMAKE_CXX_FLAGS, so sanitizers come through a variable of our own.
set(FALCON_SANITIZE "" CACHE STRING "Sanitizers for all native code, as -fsanitize= takes them")

option(FALCON_RELEASE "Link-time optimisation and debug information, for packages and benchmarks" OFF)
# libFuzzer's build has options for single files.
if(NOT FALCON_RELEASE AND NOT FALCON_SANITIZE MATCHES fuzzer)
  set(quick_build ON)
endif()
if(FALCON_SANITIZE)
  add_compile_options(-O1 -g1)
elseif(quick_build)
  add_compile_options(-g0)
endif()

# Debian 13's hardening flags (dpkg-buildflags with hardening=+all): the addon parses untrusted input as root.
add_compile_options(-fstack-protector-strong -fstack-clash-protection -fcf-protection -Wformat -Werror=format-security)
add_link_options(-fcf-protection LINKER:-z,relro,-z,now,-z,noexecstack)
# Fortified calls need optimisation, which most test programs lack, and bypass the sanitizers' interceptors.
if(NOT FALCON_SANITIZE)
  set(fortify -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
endif()

# Most of a file's compile time goes into its headers, so a quick build compiles each folder as one unit.
# These files reuse a local name of a neighbour, and form a second unit of their folder.
set(second_unit guest_port lan_probe neighbours packet shm_files sim_service stream_feed stream_sender verbs_descriptor verify)
function(compile_by_folder target)
  if(NOT quick_build)
    return()
  endif()
  set_target_properties(${target} PROPERTIES UNITY_BUILD ON UNITY_BUILD_MODE GROUP)
  # GCC takes the included files for headers.
  target_compile_options(${target} PRIVATE $<$<CXX_COMPILER_ID:GNU>:-Wno-subobject-linkage>)
  get_target_property(sources ${target} SOURCES)
  foreach(source ${sources})
    cmake_path(GET source PARENT_PATH folder)
    cmake_path(GET folder FILENAME group)
    cmake_path(GET source STEM name)
    if(name IN_LIST second_unit)
      string(APPEND group 2)
    endif()
    set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${group})
  endforeach()
endfunction()

find_package(Threads REQUIRED)
find_package(PkgConfig REQUIRED)
# Hashes of output chains and of pages; pages that are sent packed.
pkg_check_modules(sodium REQUIRED IMPORTED_TARGET libsodium)
pkg_check_modules(lz4 REQUIRED IMPORTED_TARGET liblz4)
# AES-GCM for the tcp fabric, and Poly1305 for pages.
find_library(aes_library IPSec_MB REQUIRED)

file(GLOB_RECURSE core_sources CONFIGURE_DEPENDS native/os/*.cc native/fabric/*.cc native/log/*.cc native/vm/*.cc native/pages/*.cc native/plane/*.cc)

# RDMA, where libibverbs is installed.
find_path(verbs_include infiniband/verbs.h)
find_library(verbs_library ibverbs)
if(verbs_include AND verbs_library)
  list(FILTER core_sources EXCLUDE REGEX "native/fabric/verbs_absent\\.cc$")
else()
  list(FILTER core_sources EXCLUDE REGEX "native/fabric/verbs(_completions|_descriptor|_exposure|_link|_objects|_peer|_port)?\\.cc$")
endif()

add_library(falcon_core STATIC ${core_sources})
compile_by_folder(falcon_core)
if(verbs_include AND verbs_library)
  target_link_libraries(falcon_core PUBLIC ${verbs_library})
endif()
target_include_directories(falcon_core PUBLIC native)
target_compile_options(falcon_core PRIVATE -Wall -Wextra -Wconversion -Wshadow -Werror ${fortify})
target_link_libraries(falcon_core PUBLIC Threads::Threads PkgConfig::sodium PkgConfig::lz4 ${aes_library})
# operator delete(void*, size_t) frees large blocks in pieces (native/os/unmap.h).
target_link_options(falcon_core PUBLIC LINKER:--wrap=_ZdlPvm)
if(FALCON_SANITIZE)
  # The library's assertions check the bounds of a span, which may lie inside a larger allocation.
  target_compile_options(falcon_core PUBLIC -fsanitize=${FALCON_SANITIZE} -fno-sanitize-recover=all
    -fno-omit-frame-pointer -D_GLIBCXX_ASSERTIONS)
  # The build without sanitizers judges warnings. With them GCC reports false ones.
  target_compile_options(falcon_core PUBLIC -w)
  target_link_options(falcon_core PUBLIC -fsanitize=${FALCON_SANITIZE})
endif()

# Whoever loads the addon might otherwise put functions of its own in place of exported ones, so none of
# these could be optimised together with its callers.
set_target_properties(falcon_core PROPERTIES CXX_VISIBILITY_PRESET hidden VISIBILITY_INLINES_HIDDEN ON)

# What runs in production is optimised as a whole: a poll goes through many small functions of many
# files.
if(FALCON_RELEASE AND CMAKE_CXX_COMPILER_ID STREQUAL GNU)
  target_compile_options(falcon_core PUBLIC -flto=auto)
  # Two types of one name are found only here.
  target_link_options(falcon_core PUBLIC -flto=auto -Werror=odr -Werror=lto-type-mismatch)
endif()

function(add_addon target name)
  add_library(${target} SHARED ${ARGN} ${CMAKE_JS_SRC})
  set_target_properties(${target} PROPERTIES PREFIX "" SUFFIX ".node" OUTPUT_NAME ${name}
    CXX_VISIBILITY_PRESET hidden VISIBILITY_INLINES_HIDDEN ON)
  target_link_libraries(${target} PRIVATE addon_parts ${CMAKE_JS_LIB})
endfunction()

# Starts QEMU and swtpm under Landlock. It needs only the host's glibc.
add_executable(falcon-confine native/confine/main.cc native/confine/landlock.cc)
target_include_directories(falcon-confine PRIVATE native)
target_compile_options(falcon-confine PRIVATE -Wall -Wextra -Wconversion -Wshadow -Werror -fno-exceptions ${fortify})
target_link_options(falcon-confine PRIVATE -static-libstdc++ -static-libgcc)

# The addon, when cmake-js drives the build. The simulator is only in the addon for tests.
if(CMAKE_JS_VERSION)
  file(GLOB addon_sources CONFIGURE_DEPENDS native/addon/*.cc)
  list(FILTER addon_sources EXCLUDE REGEX "/module\\.cc$")
  execute_process(COMMAND node -p "require('node-addon-api').include_dir"
    WORKING_DIRECTORY ${CMAKE_SOURCE_DIR} OUTPUT_VARIABLE addon_api OUTPUT_STRIP_TRAILING_WHITESPACE)
  get_filename_component(addon_api ${addon_api} ABSOLUTE BASE_DIR ${CMAKE_SOURCE_DIR})
  add_library(addon_parts OBJECT ${addon_sources})
  compile_by_folder(addon_parts)
  set_target_properties(addon_parts PROPERTIES CXX_VISIBILITY_PRESET hidden VISIBILITY_INLINES_HIDDEN ON)
  target_include_directories(addon_parts SYSTEM PUBLIC ${CMAKE_JS_INC} ${addon_api})
  target_compile_definitions(addon_parts PUBLIC NAPI_VERSION=8 NAPI_DISABLE_CPP_EXCEPTIONS NODE_ADDON_API_DISABLE_DEPRECATED)
  target_compile_options(addon_parts PUBLIC -Wall -Wextra -Wconversion -Wshadow -Werror ${fortify})
  target_link_libraries(addon_parts PUBLIC falcon_core)
  add_addon(falcon_addon falcon native/addon/module.cc)
  add_dependencies(falcon_addon falcon-confine)
endif()

# The package that npm installs has neither tests nor benchmarks.
if(NOT EXISTS ${CMAKE_SOURCE_DIR}/test/native)
  return()
endif()

set(simulated_sources ${CMAKE_SOURCE_DIR}/test/sim/native/sim_fabric.cc ${CMAKE_SOURCE_DIR}/test/sim/native/sim_storage.cc)
add_library(falcon_simulated STATIC ${simulated_sources})
target_include_directories(falcon_simulated PUBLIC test)
set_target_properties(falcon_simulated PROPERTIES CXX_VISIBILITY_PRESET hidden VISIBILITY_INLINES_HIDDEN ON)
target_compile_options(falcon_simulated PRIVATE -Wall -Wextra -Wconversion -Wshadow -Werror)
target_link_libraries(falcon_simulated PUBLIC falcon_core)

if(TARGET falcon_addon)
  file(GLOB simulator_sources CONFIGURE_DEPENDS test/sim/native/*.cc)
  list(REMOVE_ITEM simulator_sources ${simulated_sources})
  add_addon(falcon_test_addon falcon-test ${simulator_sources})
  compile_by_folder(falcon_test_addon)
  target_link_libraries(falcon_test_addon PRIVATE falcon_simulated)
  # A simulated volume can be full (test/sim/native/failing_writes.h).
  target_link_options(falcon_test_addon PRIVATE LINKER:--wrap=pwrite)
endif()

# One test program per file; each prints TAP.
file(GLOB test_sources CONFIGURE_DEPENDS test/native/*_test.cc)
if(NOT verbs_include OR NOT verbs_library)
  list(FILTER test_sources EXCLUDE REGEX "(fabric_verbs(_faults|_link)?|reactor_verbs)_test\\.cc$")
endif()
if(FALCON_SANITIZE STREQUAL thread)
  # These have one thread.
  list(FILTER test_sources EXCLUDE REGEX "/(flow_[a-z]+|codec_properties|sharing_model|wal_damage)_test\\.cc$")
endif()
add_library(test_main STATIC test/native/check.cc)
target_compile_options(test_main PRIVATE -O0 -g0)
# What they test is optimised. They themselves need it only if they race, or compute much.
set(optimised_tests "^(fabric_(shm|tcp|verbs)|flow_(fuzz|model)|page_set|record_ring|sharing_model)_test$")
foreach(source ${test_sources})
  get_filename_component(name ${source} NAME_WE)
  add_executable(${name} ${source})
  target_include_directories(${name} PRIVATE test/native test)
  target_compile_options(${name} PRIVATE -Wall -Wextra -Werror)
  target_link_libraries(${name} PRIVATE falcon_simulated test_main)
  if(NOT quick_build OR name MATCHES ${optimised_tests})
    target_compile_options(${name} PRIVATE -O1)
    continue()
  endif()
  target_compile_options(${name} PRIVATE -O0)
  if(first_test)
    target_precompile_headers(${name} REUSE_FROM ${first_test})
  else()
    set(first_test ${name})
    target_precompile_headers(${name} PRIVATE test/native/check.h <algorithm> <array> <atomic> <chrono> <condition_variable>
      <deque> <filesystem> <fstream> <map> <memory> <mutex> <optional> <random> <set> <span> <thread> <unordered_map>)
  endif()
endforeach()

# The fuzz targets run under libFuzzer (cluster/build/fuzz), and with seeded mutations as a test.
file(GLOB fuzz_sources CONFIGURE_DEPENDS test/native/fuzz/*.cc)
list(FILTER fuzz_sources EXCLUDE REGEX "/libfuzzer[a-z_]*\\.cc$")
add_library(fuzz_targets STATIC EXCLUDE_FROM_ALL ${fuzz_sources})
target_include_directories(fuzz_targets PUBLIC test/native test)
target_compile_options(fuzz_targets PRIVATE -Wall -Wextra -Werror -O1)
target_link_libraries(fuzz_targets PUBLIC falcon_simulated)
if(TARGET codec_properties_test)
  target_link_libraries(codec_properties_test PRIVATE fuzz_targets)
endif()
if(FALCON_SANITIZE MATCHES fuzzer-no-link)
  file(GLOB flow_sources native/vm/flows/flow_*.cc native/vm/flows/state/flow_*.cc native/vm/flows/checks/output_book.cc)
  set_source_files_properties(${flow_sources} PROPERTIES
    COMPILE_OPTIONS -fsanitize-coverage-ignorelist=${CMAKE_SOURCE_DIR}/test/native/fuzz/untraced.txt)
  add_executable(fuzzer test/native/fuzz/libfuzzer.cc test/native/fuzz/libfuzzer_memory.cc)
  target_link_options(fuzzer PRIVATE -fsanitize=fuzzer)
  target_link_libraries(fuzzer PRIVATE fuzz_targets)
endif()

# What speed is compared with, and the speed of what has no cluster around it.
set(bench_programs floors_bench digest_bench fabric_bench commit_bench)
if(verbs_include AND verbs_library)
  list(APPEND bench_programs write_bench)
endif()
add_custom_target(benches)
if(TARGET falcon_addon)
  add_dependencies(benches falcon_addon)
endif()
foreach(name ${bench_programs})
  # Each is optimised as a whole, which takes half a minute.
  add_executable(${name} EXCLUDE_FROM_ALL bench/${name}.cc)
  add_dependencies(benches ${name})
  target_compile_options(${name} PRIVATE -Wall -Wextra -Werror ${fortify})
  target_link_libraries(${name} PRIVATE falcon_core)
endforeach()

if(verbs_include AND verbs_library)
  add_library(lost_pair MODULE test/native/lost_pair.cc)
  set_target_properties(lost_pair PROPERTIES PREFIX "")
  target_include_directories(lost_pair PRIVATE native)
  target_compile_options(lost_pair PRIVATE -Wall -Wextra -Werror)
endif()

# A client of the built-in service, for tests of whole clusters.
add_executable(lan_probe test/native/lan_probe.cc)
target_compile_options(lan_probe PRIVATE -Wall -Wextra -Werror)
target_link_libraries(lan_probe PRIVATE falcon_core)

