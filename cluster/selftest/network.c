#include "network.h"

#include <stdbool.h>
#include <stddef.h>

#include "interrupts.h"
#include "virtio.h"

enum { kNetDevice = 0x1000, kAnyLayout = 1 << 27, kBatchFrames = 32 };
enum { kIpv4 = 0x0800, kUdp = 17, kPort = 7, kIpWords = 10 };

#pragma pack(push, 1)
typedef struct {
  uint8_t nic[10];
  struct {
    uint8_t bytes[6];
  } to, from;
  uint16_t type;
  union {
    uint16_t ip_words[kIpWords];
    struct {
      uint16_t version, ip_bytes, id, fragment;
      uint8_t ttl, protocol;
      uint16_t ip_checksum;
      uint32_t source, destination;
    };
  };
  uint16_t source_port, destination_port, udp_bytes, udp_checksum;
} Headers;
#pragma pack(pop)

typedef struct {
  Headers headers;
  union {
    Request request;
    Reply reply;
    uint8_t largest[1500];
  };
} Frame;

static Queue input, output;
static Frame received[kQueueSize], replies[kQueueSize];
static uint16_t prepared;

static bool IsRequest(const Headers* in) {
  return in->type == __builtin_bswap16(kIpv4) && in->protocol == kUdp &&
         in->destination_port == __builtin_bswap16(kPort);
}

static Headers ReplyHeaders(const Headers* in, uint32_t frame_bytes) {
  Headers out = *in;
  out.to = in->from;
  out.from = in->to;
  out.source = in->destination;
  out.destination = in->source;
  out.source_port = in->destination_port;
  out.destination_port = in->source_port;
  out.ip_bytes = __builtin_bswap16(frame_bytes - offsetof(Headers, version));
  out.udp_bytes = __builtin_bswap16(frame_bytes - offsetof(Headers, source_port));
  out.ip_checksum = out.udp_checksum = 0;
  uint32_t sum = 0;
  for (int at = 0; at < kIpWords; ++at) sum += out.ip_words[at];
  out.ip_checksum = ~(sum % 0xffff);
  return out;
}

static void PrepareReply(const Frame* in, Handler* handle) {
  const uint32_t id = prepared++ % kQueueSize;
  Frame* out = &replies[id];
  const uint32_t values = handle(&in->request, &out->reply);
  const uint32_t bytes = offsetof(Frame, reply.values) + values * sizeof(uint32_t);
  out->headers = ReplyHeaders(&in->headers, bytes);
  Describe(&output, id, out, bytes, 0);
}

void StartNetwork(void) {
  const uint16_t port = OpenDevice(kNetDevice, kAnyLayout);
  OpenQueue(&input, port, 0);
  OpenQueue(&output, port, 1);
  EnableInterrupt(&input, kNetDevice, kNicVector);
  StartDevice(port);
  for (int id = 0; id < kQueueSize; ++id) {
    Describe(&input, id, &received[id], sizeof received[id], kDeviceWrites);
    Submit(&input, id);
  }
}

int TakeRequests(Handler* handle) {
  int frames = 0;
  for (; frames < kBatchFrames && (uint16_t)(prepared - output.used) < kQueueSize; ++frames) {
    const int id = TakeUsed(&input);
    if (id < 0) break;
    if (IsRequest(&received[id].headers)) PrepareReply(&received[id], handle);
    Submit(&input, id);
  }
  Notify(&input);
  return frames;
}

void SendReplies(void) {
  while (output.available != prepared) Submit(&output, output.available % kQueueSize);
  Notify(&output);
}
