// Seals or opens the records of one direction of a tcp stream. A record's number is its nonce.
#pragma once

#include <intel-ipsec-mb.h>

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

namespace falcon {

using TcpKey = std::array<unsigned char, 32>;

enum class TcpSuite : uint8_t { kChaCha20Poly1305, kAes256Gcm };

// AES-GCM if this CPU has the instructions for it.
[[nodiscard]] TcpSuite FastestTcpSuite();

class TcpCipher {
 public:
  static constexpr size_t kTagBytes = 16;
  // GCM's margin shrinks with the square of the data under one key. This is 64 GiB at most.
  static constexpr uint64_t kRecordsPerAesKey = 1 << 20;

  void Start(TcpSuite suite, const TcpKey& key);
  // Before records up to this one are sealed or opened, which may then happen in parallel.
  void Prepare(uint64_t number);
  // In place. `record` has `clear` bytes that are only authenticated, the others, and the tag.
  void Seal(uint64_t number, std::span<std::byte> record, size_t clear) const;
  [[nodiscard]] bool Open(uint64_t number, std::span<std::byte> record, size_t clear) const;

 private:
  // The library's header leaves the alignment to a macro of its own build.
  struct alignas(64) AesKey : gcm_key_data {};

  [[nodiscard]] const AesKey* AesFor(uint64_t number) const;

  std::vector<AesKey> aes_ = std::vector<AesKey>(2);
  TcpSuite suite_ = TcpSuite::kChaCha20Poly1305;
  TcpKey key_{};
  uint64_t aes_keys_ = 0;  // derived so far; the last two are kept
};

}  // namespace falcon
