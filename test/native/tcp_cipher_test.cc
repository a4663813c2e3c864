// The ciphers of the tcp fabric, and how the two ends of a stream agree on one.
#include "fabric/tcp_cipher.h"

#include <sodium/crypto_aead_aes256gcm.h>
#include <sodium/crypto_aead_chacha20poly1305.h>
#include <sodium/crypto_kdf.h>

#include <vector>

#include "check.h"
#include "fabric/tcp_wire.h"

namespace {

using namespace falcon;
using Bytes = std::vector<std::byte>;

constexpr TcpSuite kAes = TcpSuite::kAes256Gcm;
constexpr TcpSuite kChaCha = TcpSuite::kChaCha20Poly1305;
constexpr TcpKey kKey{1, 2, 3};
constexpr TcpToken kToken{4, 5, 6};
constexpr size_t kClear = 4;

Bytes Plain() { return Bytes(100 + TcpCipher::kTagBytes, std::byte{7}); }

TcpCipher At(TcpSuite suite, uint64_t number) {
  TcpCipher cipher;
  cipher.Start(suite, kKey);
  cipher.Prepare(number);
  return cipher;
}

Bytes Sealed(TcpSuite suite, uint64_t number, size_t clear = kClear) {
  Bytes record = Plain();
  At(suite, number).Seal(number, record, clear);
  return record;
}

// `nonce_byte` is the first of the record's number that is not zero.
bool OpensWithKey(TcpSuite suite, Bytes record, const TcpKey& key, size_t nonce_byte,
                  unsigned char value) {
  std::array<unsigned char, 12> nonce{};
  nonce[4 + nonce_byte] = value;
  auto* const head = reinterpret_cast<unsigned char*>(record.data());
  const auto open =
      suite == kAes ? crypto_aead_aes256gcm_decrypt : crypto_aead_chacha20poly1305_ietf_decrypt;
  return open(head + kClear, nullptr, nullptr, head + kClear, record.size() - kClear, head, kClear,
              nonce.data(), key.data()) == 0;
}

TEST(a_record_opens_only_unchanged_and_in_its_place) {
  for (const TcpSuite suite : {kChaCha, FastestTcpSuite()}) {
    for (const size_t clear : {kClear, size_t{100}}) {
      const Bytes sealed = Sealed(suite, 5, clear);
      CHECK((sealed[50] == Plain()[50]) == (clear == 100));
      Bytes record = sealed;
      CHECK(At(suite, 5).Open(5, record, clear));
      CHECK(std::memcmp(record.data(), Plain().data(), 100) == 0);
      record = sealed;
      CHECK(!At(suite, 6).Open(6, record, clear));
      for (size_t at = 0; at < sealed.size(); ++at) {
        record = sealed;
        record[at] ^= std::byte{1};
        CHECK(!At(suite, 5).Open(5, record, clear));
      }
    }
  }
}

// Protocol 12 uses libsodium's AES.
TEST(libsodium_opens_records_of_every_length) {
  const TcpSuite suite = FastestTcpSuite();
  TcpKey key = kKey;
  if (suite == kAes) crypto_kdf_derive_from_key(key.data(), key.size(), 0, "FLONAES1", kKey.data());
  const TcpCipher cipher = At(suite, 5);
  for (size_t bytes = 0; bytes < 70'000; bytes += 1 + bytes / 64) {
    Bytes record(kClear + bytes + TcpCipher::kTagBytes, std::byte{7});
    cipher.Seal(5, record, kClear);
    REQUIRE(OpensWithKey(suite, record, key, 0, 5));
    REQUIRE(cipher.Open(5, record, kClear));
  }
}

TEST(chacha_records_are_those_of_protocol_11) {
  CHECK(OpensWithKey(kChaCha, Sealed(kChaCha, 5), kKey, 0, 5));
  CHECK(OpensWithKey(kChaCha, Sealed(kChaCha, 1 << 24), kKey, 3, 1));
}

TEST(aes_changes_its_key_and_a_batch_may_span_the_change) {
  if (FastestTcpSuite() != kAes) {
    test::SkipReason() = "this CPU has no AES instructions";
    return;
  }
  constexpr uint64_t kFirst = TcpCipher::kRecordsPerAesKey;
  const TcpCipher opener = At(kAes, kFirst + 1);
  for (const uint64_t number : {kFirst - 1, kFirst, kFirst + 1}) {
    Bytes record = Sealed(kAes, number);
    CHECK(opener.Open(number, record, kClear));
  }
  const auto key = [](uint64_t index) {
    TcpKey made{};
    crypto_kdf_derive_from_key(made.data(), made.size(), index, "FLONAES1", kKey.data());
    return made;
  };
  CHECK(OpensWithKey(kAes, Sealed(kAes, 5), key(0), 0, 5));
  CHECK(OpensWithKey(kAes, Sealed(kAes, kFirst), key(1), 2, 0x10));
}

TEST(aes_is_used_only_if_both_ends_have_it) {
  for (const TcpSuite dialler : {kChaCha, kAes}) {
    for (const TcpSuite listener : {kChaCha, kAes}) {
      const TcpHello hello = MakeTcpHello(0, 1, 9, true, kToken, dialler);
      CHECK(IsSound(hello, 1, true, kToken));
      const TcpChallenge challenge = MakeTcpChallenge(hello, listener);
      CHECK(IsSound(challenge, hello));
      const bool both = dialler == kAes && listener == kAes;
      CHECK((challenge.magic == kTcpChallengeMagic) == !both);
      CHECK((Reversed(MakeTcpKeys(hello, challenge, kToken)).suite == kAes) == both);
    }
  }
}

TEST(nobody_on_the_way_can_choose_the_cipher) {
  const TcpHello plain = MakeTcpHello(0, 1, 9, true, kToken, kChaCha);
  CHECK(!IsSound(TcpChallenge{kTcpAesMagic, {}}, plain));
  TcpHello hello = MakeTcpHello(0, 1, 9, true, kToken, kAes);
  const TcpChallenge challenge = MakeTcpChallenge(hello, kAes);
  const TcpChallenge changed{kTcpChallengeMagic, challenge.nonce};
  CHECK(MakeTcpKeys(hello, changed, kToken).out != MakeTcpKeys(hello, challenge, kToken).out);
  hello.nonce.back() ^= 1;
  CHECK(!IsSound(hello, 1, true, kToken));
}

}  // namespace

int main(int argc, char** argv) { return falcon::test::Main(argc, argv); }
