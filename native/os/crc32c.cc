#include "os/crc32c.h"

#include <array>
#include <cstring>

#if defined(__x86_64__)
#include <nmmintrin.h>
#endif

namespace falcon {
namespace {

constexpr uint32_t kPolynomial = 0x82F63B78;  // reflected 0x1EDC6F41

// [k][b]: what byte b adds to the checksum when k more bytes follow it.
constexpr std::array<std::array<uint32_t, 256>, 8> MakeTables() {
  std::array<std::array<uint32_t, 256>, 8> tables{};
  for (uint32_t i = 0; i < 256; ++i) {
    uint32_t value = i;
    for (int bit = 0; bit < 8; ++bit) value = (value >> 1) ^ ((value & 1) != 0 ? kPolynomial : 0);
    tables[0][i] = value;
  }
  for (size_t k = 1; k < 8; ++k) {
    for (size_t i = 0; i < 256; ++i) {
      const uint32_t before = tables[k - 1][i];
      tables[k][i] = (before >> 8) ^ tables[0][before & 0xFF];
    }
  }
  return tables;
}

constexpr auto kTables = MakeTables();

#if defined(__x86_64__)
// The instruction takes three cycles, and one can begin in each. So three stripes are summed side
// by side. Together they fit into a full Ethernet frame.
constexpr size_t kStripeBytes = 480;

// [k][b]: what byte k of a checksum, of value b, becomes when a stripe of zeros follows.
constexpr std::array<std::array<uint32_t, 256>, 4> MakeStripeTables() {
  std::array<std::array<uint32_t, 256>, 4> tables{};
  for (size_t bit = 0; bit < 32; ++bit) {
    uint32_t crc = uint32_t{1} << bit;
    for (size_t i = 0; i < kStripeBytes; ++i) crc = (crc >> 8) ^ kTables[0][crc & 0xFF];
    for (size_t value = 0; value < 256; ++value) {
      if ((value >> bit % 8 & 1) != 0) tables[bit / 8][value] ^= crc;
    }
  }
  return tables;
}

constexpr auto kStripeTables = MakeStripeTables();

uint64_t SkipStripe(uint64_t crc) {
  return kStripeTables[0][crc & 0xFF] ^ kStripeTables[1][crc >> 8 & 0xFF] ^
         kStripeTables[2][crc >> 16 & 0xFF] ^ kStripeTables[3][crc >> 24];
}

uint64_t WordAt(const std::byte* at) {
  uint64_t word = 0;
  std::memcpy(&word, at, sizeof word);
  return word;
}

__attribute__((target("sse4.2"))) uint32_t Crc32cHardware(std::span<const std::byte> data,
                                                          uint32_t seed) {
  uint64_t crc = ~seed;
  const std::byte* at = data.data();
  size_t left = data.size();
  for (; left >= 3 * kStripeBytes; left -= 3 * kStripeBytes, at += 3 * kStripeBytes) {
    uint64_t second = 0;
    uint64_t third = 0;
    for (size_t i = 0; i < kStripeBytes; i += 8) {
      crc = _mm_crc32_u64(crc, WordAt(at + i));
      second = _mm_crc32_u64(second, WordAt(at + kStripeBytes + i));
      third = _mm_crc32_u64(third, WordAt(at + 2 * kStripeBytes + i));
    }
    crc = SkipStripe(SkipStripe(crc) ^ second) ^ third;
  }
  for (; left >= 8; left -= 8, at += 8) crc = _mm_crc32_u64(crc, WordAt(at));
  auto tail = static_cast<uint32_t>(crc);
  for (; left > 0; --left, ++at) tail = _mm_crc32_u8(tail, static_cast<uint8_t>(*at));
  return ~tail;
}
#endif

}  // namespace

uint32_t Crc32cPortable(std::span<const std::byte> data, uint32_t seed) {
  uint32_t crc = ~seed;
  const std::byte* at = data.data();
  size_t left = data.size();
  for (; left >= 8; left -= 8, at += 8) {
    uint64_t word = 0;
    std::memcpy(&word, at, 8);
    word ^= crc;
    crc = 0;
    for (size_t k = 0; k < 8; ++k) crc ^= kTables[7 - k][(word >> (8 * k)) & 0xFF];
  }
  for (; left > 0; --left, ++at)
    crc = (crc >> 8) ^ kTables[0][(crc ^ static_cast<uint8_t>(*at)) & 0xFF];
  return ~crc;
}

uint32_t Crc32c(std::span<const std::byte> data, uint32_t seed) {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("sse4.2") != 0) return Crc32cHardware(data, seed);
#endif
  return Crc32cPortable(data, seed);
}

}  // namespace falcon
