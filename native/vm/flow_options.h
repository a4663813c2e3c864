// The settings of a flow table and of its parts.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "os/clock.h"
#include "vm/flows/checks/output_mask.h"

namespace falcon {

// What of the guest's output is compared between replicas (vm/flows/checks/output_book.h).
struct OutputOptions {
  size_t queue_bytes = 4096;
  uint32_t compare_every = 16;        // hashes of a flow between two checks
  Nanoseconds check_after = kSecond;  // at the latest, if there was new output
  Nanoseconds wait = 2 * kSecond;     // for a guest that has not come so far, until it is late
  std::vector<OutputMask> masks;
};

struct FlowOptions {
  uint8_t vm_mac[6] = {};
  std::vector<std::array<uint8_t, 6>> more_macs;      // of the cards behind the first
  std::vector<std::array<uint8_t, 16>> vm_addresses;  // all that the guest may use; none: any
  std::vector<size_t> any_address;                    // cards by which it may use any
  // The addresses that the configuration gives the guest. Connections to others get no flow.
  std::vector<std::array<uint8_t, 16>> own_addresses;
  size_t mtu = 1500;
  bool lan_floods = false;  // the tap also shows unicast frames for other machines
  size_t max_flows = 4096;
  size_t max_half_open = 1024;
  size_t max_neighbours = 256;
  size_t max_fragmented = 64;                // packets whose fragments wait for each other
  size_t retain_bytes_per_flow = 256 << 10;  // output that the client has not acknowledged
  size_t retain_bytes = 16 << 20;            // of all flows
  size_t hold_bytes_per_flow = 2 << 20;      // input that this guest has not acknowledged
  size_t hold_bytes = 32 << 20;              // of all flows
  // How long this guest may take to answer a SYN that the primary's guest has answered. A service
  // to which many connect at once lets some wait, and lets others wait on each replica.
  Nanoseconds handshake_hold = 60 * kSecond;
  Nanoseconds reoffer_after =
      20 * kMillisecond;  // unacknowledged input is offered to the guest again, with back-off
  Nanoseconds closed_linger =
      60 * kSecond;  // how long a closed flow's entry is kept for late segments
  // An open connection is never forgotten by time alone. One that has been silent for so long may
  // have to make room in a full table.
  Nanoseconds idle_at_least = 10 * kSecond;
  OutputOptions output;
  uint16_t watched_port = 0;  // of the service whose silence is noticed; 0: none
  // What this guest says leaves only when another has its state (plane/output/held_output.h). Then
  // nobody waits for answers of other guests, which may say something else until they have it.
  bool synchronised = false;
  // With `synchronised`: or when others have said the same (OutputMark).
  bool compared = false;
  // With `synchronised`: the ports whose output does not wait. Their connections need flows.
  std::vector<uint16_t> immediate_ports;
  // With `synchronised`: no other connection gets a flow, since backups are passive.
  bool passes_all = false;
  uint64_t hash_seed =
      0;  // random per process, so that nobody can aim at a bucket; decides nothing else
};

}  // namespace falcon
