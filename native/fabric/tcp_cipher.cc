#include "fabric/tcp_cipher.h"

#include <sodium/core.h>
#include <sodium/crypto_aead_chacha20poly1305.h>
#include <sodium/crypto_kdf.h>

#include <cstring>

#include "os/check.h"

namespace falcon {
namespace {

using Nonce = std::array<unsigned char, crypto_aead_chacha20poly1305_IETF_NPUBBYTES>;

static_assert(sizeof(Nonce) == crypto_aead_aes256gcm_NPUBBYTES);
static_assert(sizeof(TcpKey) == crypto_aead_chacha20poly1305_IETF_KEYBYTES);
static_assert(sizeof(TcpKey) == crypto_aead_aes256gcm_KEYBYTES);
static_assert(sizeof(TcpKey) == crypto_kdf_KEYBYTES);
static_assert(TcpCipher::kTagBytes == crypto_aead_chacha20poly1305_IETF_ABYTES);
static_assert(TcpCipher::kTagBytes == crypto_aead_aes256gcm_ABYTES);

struct Parts {
  Parts(uint64_t number, std::span<std::byte> record, size_t clear)
      : head(reinterpret_cast<unsigned char*>(record.data())),
        body(head + clear),
        hidden(record.size() - clear - TcpCipher::kTagBytes),
        tag(body + hidden) {
    std::memcpy(nonce.data() + nonce.size() - sizeof number, &number, sizeof number);
  }

  unsigned char* head;
  unsigned char* body;
  size_t hidden;
  unsigned char* tag;
  Nonce nonce{};
};

}  // namespace

TcpSuite FastestTcpSuite() {
  const bool aes = sodium_init() >= 0 && crypto_aead_aes256gcm_is_available() != 0;
  return aes ? TcpSuite::kAes256Gcm : TcpSuite::kChaCha20Poly1305;
}

void TcpCipher::Start(TcpSuite suite, const TcpKey& key) {
  suite_ = suite;
  key_ = key;
  aes_keys_ = 0;
}

void TcpCipher::Prepare(uint64_t number) {
  for (; suite_ == TcpSuite::kAes256Gcm && aes_keys_ <= number / kRecordsPerAesKey; ++aes_keys_) {
    TcpKey key{};
    crypto_kdf_derive_from_key(key.data(), key.size(), aes_keys_, "FLONAES1", key_.data());
    crypto_aead_aes256gcm_beforenm(&aes_[aes_keys_ % aes_.size()], key.data());
  }
}

const crypto_aead_aes256gcm_state* TcpCipher::AesFor(uint64_t number) const {
  const uint64_t index = number / kRecordsPerAesKey;
  FALCON_CHECK(index < aes_keys_ && aes_keys_ - index <= aes_.size());
  return &aes_[index % aes_.size()];
}

void TcpCipher::Seal(uint64_t number, std::span<std::byte> record, size_t clear) const {
  const auto [head, body, hidden, tag, nonce] = Parts(number, record, clear);
  if (suite_ == TcpSuite::kAes256Gcm) {
    crypto_aead_aes256gcm_encrypt_detached_afternm(body, tag, nullptr, body, hidden, head, clear,
                                                   nullptr, nonce.data(), AesFor(number));
  } else {
    crypto_aead_chacha20poly1305_ietf_encrypt_detached(body, tag, nullptr, body, hidden, head,
                                                       clear, nullptr, nonce.data(), key_.data());
  }
}

bool TcpCipher::Open(uint64_t number, std::span<std::byte> record, size_t clear) const {
  const auto [head, body, hidden, tag, nonce] = Parts(number, record, clear);
  if (suite_ == TcpSuite::kAes256Gcm) {
    return crypto_aead_aes256gcm_decrypt_detached_afternm(body, nullptr, body, hidden, tag, head,
                                                          clear, nonce.data(), AesFor(number)) == 0;
  }
  return crypto_aead_chacha20poly1305_ietf_decrypt_detached(body, nullptr, body, hidden, tag, head,
                                                            clear, nonce.data(), key_.data()) == 0;
}

}  // namespace falcon
