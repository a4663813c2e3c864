// Contents that follow from a seed. Seed 0 gives zeros, as in what was never written.
#pragma once

#include <stdbool.h>
#include <stdint.h>

static inline uint32_t PatternWord(uint32_t seed, uint32_t at) {
  const uint32_t product = seed * 0x9e3779b1 * (2 * at + 1);
  return product ^ product >> 15;
}

static inline void FillPattern(uint32_t* words, uint32_t count, uint32_t seed) {
#pragma GCC unroll 16
  for (uint32_t at = 0; at < count; ++at) words[at] = PatternWord(seed, at);
}

static inline bool HasPattern(const uint32_t* words, uint32_t count, uint32_t seed) {
  uint32_t difference = 0;
#pragma GCC unroll 16
  for (uint32_t at = 0; at < count; ++at) difference |= words[at] ^ PatternWord(seed, at);
  return difference == 0;
}
