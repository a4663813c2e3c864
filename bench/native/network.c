#include "network.h"

#include <stddef.h>

#include "../../cluster/selftest/virtio.h"

#define SWAP16 __builtin_bswap16
#define SWAP32 __builtin_bswap32

enum { kOwnAddress = 0x0a014d0a, kUnusedAddress = 0x63014d0a };  // 10.77.1.10 and .99
enum { kIpv4 = 0x0008, kArp = 0x0608, kTcp = 6, kUdp = 17 };
enum { kSyn = 2, kRst = 4, kAck = 16 };
enum { kMss = 1460, kLargeBytes = 44 * kMss, kWindowShift = 7, kSlots = kQueueSize / 2 };
// Polls without an acknowledgement, until all that lacks one is sent again.
enum { kRetransmitPolls = 1000 };
// Checksums and TSO in both directions, a MAC address, mergeable buffers, any layout.
enum { kFeatures = 3 | 1 << 5 | 1 << 7 | 1 << 11 | 1 << 15 | 1 << 27 };

#pragma pack(push, 1)
typedef struct {
  uint8_t bytes[6];
} Mac;

typedef struct {
  uint8_t needs_checksum, gso_type;
  uint16_t header_bytes, mss, checksum_start, checksum_offset, buffers;
} NicHeader;

typedef struct {
  uint8_t formats[7], operation;
  Mac sender_mac;
  uint32_t sender;
  Mac target_mac;
  uint32_t target;
} Arp;

typedef struct {
  uint16_t version, bytes, id, fragment;
  uint8_t ttl, protocol;
  uint16_t checksum;
  uint32_t source, destination;
} Ip;

typedef struct {
  uint32_t seq, ack;
  uint8_t offset, flags;
  uint16_t window, checksum, urgent;
  uint8_t options[8];
} Tcp;

typedef struct {
  uint16_t bytes, checksum;
  Control payload;
} Udp;

typedef struct {
  NicHeader nic;
  Mac to, from;
  uint16_t type;
  union {
    Arp arp;
    struct {
      Ip ip;
      uint16_t source_port, destination_port;
      union {
        Tcp tcp;
        Udp udp;
      };
    };
  };
} Frame;
#pragma pack(pop)

static Queue input, output;
static uint8_t buffers[kQueueSize][2048];
static Frame slots[kSlots];
static Mac own_mac;
static const void* data;
static Frame to_client;
static struct {
  Frame headers;
  uint32_t received, sent, acknowledged, window, window_shift, silent_polls;
  bool owes_ack, sends;
} connection;

static int FreeSlots(void) { return kSlots - (uint16_t)(output.available - output.used); }

static Frame* NextSlot(void) { return &slots[output.available % kSlots]; }

static void SendSlot(uint32_t header_bytes, uint32_t payload_bytes) {
  const uint32_t id = output.available % kSlots * 2;
  Describe(&output, id, NextSlot(), header_bytes, payload_bytes > 0 ? kChained : 0);
  Describe(&output, id + 1, data, payload_bytes, 0);
  Submit(&output, id);
}

static void Reverse(const Frame* in, Frame* out) {
  out->nic = (NicHeader){0};
  out->to = in->from;
  out->from = own_mac;
  out->type = in->type;
  out->ip = in->ip;
  out->ip.source = in->ip.destination;
  out->ip.destination = in->ip.source;
  out->source_port = in->destination_port;
  out->destination_port = in->source_port;
}

static uint16_t Sum(const void* words, int count, uint32_t sum) {
  for (int at = 0; at < count; ++at) sum += ((const uint16_t*)words)[at];
  return sum % 0xffff;
}

static void SendSegment(const Frame* headers, uint32_t seq, uint8_t flags, uint32_t bytes) {
  const uint16_t tcp_bytes = flags & kSyn ? 28 : 20;
  Frame* out = NextSlot();
  *out = *headers;
  out->nic = (NicHeader){1, bytes > kMss, 34 + tcp_bytes, kMss, 34, 16, 0};
  out->ip.bytes = SWAP16(sizeof(Ip) + tcp_bytes + bytes);
  out->ip.protocol = kTcp;
  out->ip.checksum = 0;
  out->ip.checksum = ~Sum(&out->ip, sizeof(Ip) / 2, 0);
  out->tcp = (Tcp){.seq = SWAP32(seq),
                   .ack = SWAP32(connection.received),
                   .offset = tcp_bytes << 2,
                   .flags = flags,
                   .window = 0xffff,
                   .checksum = Sum(&out->ip.source, 4, SWAP16(kTcp + tcp_bytes + bytes)),
                   .options = {2, 4, kMss >> 8, kMss & 0xff, 1, 3, 3, kWindowShift}};
  SendSlot(offsetof(Frame, source_port) + tcp_bytes, bytes);
}

static uint32_t WindowShiftOf(const Frame* syn) {
  const uint8_t* header = (const uint8_t*)syn + offsetof(Frame, source_port);
  for (int at = 20; at < syn->tcp.offset >> 2; at += header[at] <= 1 ? 1 : header[at + 1]) {
    if (header[at] == 3) return header[at + 2];
  }
  return 0;
}

static void TakeSegment(const Frame* in) {
  if (in->tcp.flags & kSyn) {
    Reverse(in, &connection.headers);
    connection.received = SWAP32(in->tcp.seq) + 1;
    connection.sent = connection.acknowledged = 1;
    connection.window = 0;
    connection.window_shift = WindowShiftOf(in);
    connection.sends = in->destination_port == SWAP16(kDownloadPort);
    SendSegment(&connection.headers, 0, kSyn | kAck, 0);
    return;
  }
  if (in->source_port != connection.headers.destination_port) return;
  if (in->tcp.flags & kRst) connection.sends = false;
  const uint32_t bytes = SWAP16(in->ip.bytes) - sizeof(Ip) - (in->tcp.offset >> 2);
  const uint32_t known = connection.received - SWAP32(in->tcp.seq);
  if (known < bytes) connection.received += bytes - known;
  if (bytes > 0) connection.owes_ack = true;
  if (connection.acknowledged != SWAP32(in->tcp.ack)) connection.silent_polls = 0;
  connection.acknowledged = SWAP32(in->tcp.ack);
  connection.window = SWAP16(in->tcp.window) << connection.window_shift;
}

static void TakeDatagram(const Frame* in, Control* control) {
  Frame* out = NextSlot();
  Reverse(in, out);
  out->udp = in->udp;
  out->udp.checksum = 0;
  if (in->destination_port == SWAP16(kControlPort)) {
    out->udp.payload.done = control->done;
    *control = out->udp.payload;
    to_client = *out;
    to_client.ip.destination = kUnusedAddress;
    input.no_interrupts = control->work != kServe;
  } else if (control->work == kServe) {
    Serve(control->cycles_apart);
  }
  SendSlot(offsetof(Frame, udp) + sizeof(Udp), 0);
}

static void TakeFrame(const Frame* in, Control* control) {
  if (in->type == kIpv4 && in->ip.destination == kOwnAddress) {
    if (in->ip.protocol == kUdp) TakeDatagram(in, control);
    if (in->ip.protocol == kTcp) TakeSegment(in);
  } else if (in->type == kArp && in->arp.operation == 1 && in->arp.target == kOwnAddress) {
    Reverse(in, NextSlot());
    NextSlot()->arp = (Arp){{0, 1, 8, 0, 6, 4}, 2, own_mac, kOwnAddress, in->from, in->arp.sender};
    SendSlot(offsetof(Frame, arp) + sizeof(Arp), 0);
  }
}

static void ServeConnection(void) {
  if (connection.owes_ack && FreeSlots() > 0) {
    connection.owes_ack = false;
    SendSegment(&connection.headers, connection.sent, kAck, 0);
  }
  if (!connection.sends) return;
  if (++connection.silent_polls % kRetransmitPolls == 0 ||
      (int32_t)(connection.sent - connection.acknowledged) < 0)
    connection.sent = connection.acknowledged;
  while (FreeSlots() > kSlots / 2 &&
         connection.sent - connection.acknowledged + kLargeBytes <= connection.window) {
    SendSegment(&connection.headers, connection.sent, kAck, kLargeBytes);
    connection.sent += kLargeBytes;
  }
}

void StartNetwork(const void* payload, uint8_t vector) {
  data = payload;
  const uint16_t port = OpenDevice(0x1000, kFeatures);
  ReadConfig(port, own_mac.bytes, sizeof own_mac);
  OpenQueue(&input, port, 0);
  OpenQueue(&output, port, 1);
  EnableInterrupt(&input, 0x1000, vector);
  input.no_interrupts = 1;
  StartDevice(port);
  for (int id = 0; id < kQueueSize; ++id) {
    Describe(&input, id, buffers[id], sizeof buffers[id], kDeviceWrites);
    Submit(&input, id);
  }
}

void PollNetwork(Control* control) {
  while (FreeSlots() > 0) {
    const int id = TakeUsed(&input);
    if (id < 0) break;
    const Frame* in = (const Frame*)buffers[id];
    TakeFrame(in, control);
    for (int more = 1; more < in->nic.buffers; ++more) Submit(&input, TakeUsed(&input));
    Submit(&input, id);
  }
  ServeConnection();
  Notify(&input);
  Notify(&output);
}

bool SendUnansweredFrame(void) {
  static uint32_t seq;
  if (FreeSlots() <= kSlots / 2) return false;
  SendSegment(&to_client, seq += kLargeBytes, kAck, kLargeBytes);
  return true;
}
