#include "fabric/tcp_cipher.h"

#include <sodium/core.h>
#include <sodium/crypto_aead_aes256gcm.h>
#include <sodium/crypto_aead_chacha20poly1305.h>
#include <sodium/crypto_kdf.h>
#include <sodium/crypto_verify_16.h>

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

// The AES-GCM functions for this CPU, which any thread may call; null if it has none.
const IMB_MGR* AesFunctions() {
  static const IMB_MGR* const kFunctions = []() -> const IMB_MGR* {
    if (sodium_init() < 0 || crypto_aead_aes256gcm_is_available() == 0) return nullptr;
    IMB_MGR* manager = alloc_mb_mgr(0);
    FALCON_CHECK(manager != nullptr);
    init_mb_mgr_auto(manager, nullptr);
    if (imb_get_errno(manager) == 0) return manager;
    free_mb_mgr(manager);
    return nullptr;
  }();
  return kFunctions;
}

}  // namespace

TcpSuite FastestTcpSuite() {
  return AesFunctions() != nullptr ? TcpSuite::kAes256Gcm : TcpSuite::kChaCha20Poly1305;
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
    IMB_AES256_GCM_PRE(AesFunctions(), key.data(), &aes_[aes_keys_ % aes_.size()]);
  }
}

const TcpCipher::AesKey* TcpCipher::AesFor(uint64_t number) const {
  const uint64_t index = number / kRecordsPerAesKey;
  FALCON_CHECK(index < aes_keys_ && aes_keys_ - index <= aes_.size());
  return &aes_[index % aes_.size()];
}

void TcpCipher::Seal(uint64_t number, std::span<std::byte> record, size_t clear) const {
  const auto [head, body, hidden, tag, nonce] = Parts(number, record, clear);
  if (suite_ == TcpSuite::kAes256Gcm) {
    gcm_context_data context{};
    IMB_AES256_GCM_ENC(AesFunctions(), AesFor(number), &context, body, body, hidden, nonce.data(),
                       head, clear, tag, kTagBytes);
  } else {
    crypto_aead_chacha20poly1305_ietf_encrypt_detached(body, tag, nullptr, body, hidden, head,
                                                       clear, nullptr, nonce.data(), key_.data());
  }
}

bool TcpCipher::Open(uint64_t number, std::span<std::byte> record, size_t clear) const {
  const auto [head, body, hidden, tag, nonce] = Parts(number, record, clear);
  if (suite_ == TcpSuite::kAes256Gcm) {
    gcm_context_data context{};
    std::array<unsigned char, kTagBytes> computed{};
    IMB_AES256_GCM_DEC(AesFunctions(), AesFor(number), &context, body, body, hidden, nonce.data(),
                       head, clear, computed.data(), kTagBytes);
    return crypto_verify_16(computed.data(), tag) == 0;
  }
  return crypto_aead_chacha20poly1305_ietf_decrypt_detached(body, nullptr, body, hidden, tag, head,
                                                            clear, nonce.data(), key_.data()) == 0;
}

}  // namespace falcon
