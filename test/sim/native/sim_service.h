// What a simulated guest serves: the built-in service, and registers over TCP.
//
// A request has 8 bytes, a letter, the digit of a key, and a number of 6 digits:
//   W1000042   write 42 to register 1          the answer is V1000042
//   X1000000   write a number that the guest draws     that number, V1731042
//   R1000000   read it                         its value, V1000042
//   U1060000   60000 bytes follow              their checksum, V1 and 6 digits
//   D1060000   60000 bytes are to be sent      those bytes (PatternByte)
//   E1060000   connect to the echo server (test/sim/native/sim_echo.h), send it 60000 bytes and
//   read them
//              back slowly                     their checksum, as for U
//   B1000042   block until register 1 is at least 42   V1000042
//   P1000042   put 42 in slot 42 of the disk, flush    V1000042
//   N1000042   the same with a number that the guest draws     that number
//   G1000042   get slot 42 from the disk       its value
//
// Segments for the echo server's address are forwarded.
//
// Guests differ as real ones do: in their sequence numbers, in how fast they are, in which of
// several readable connections they serve first, and in where they pause in a long answer.
#pragma once

#include <array>
#include <functional>
#include <map>
#include <memory>
#include <random>
#include <string>

#include "sim/native/sim_disk.h"
#include "sim/native/sim_tcp.h"
#include "vm/rings/builtin_service.h"

namespace falcon::addon {

inline constexpr size_t kMessageBytes = 8;

inline std::string Message(char what, int key, uint32_t number) {
  const std::string digits = std::to_string(number);
  return std::string{what, static_cast<char>('0' + key)} + std::string(6 - digits.size(), '0') +
         digits;
}
// Of a transfer by a register's key, at a place in it.
char PatternByte(int key, size_t at);
std::string Pattern(int key, size_t bytes);
// Of a transfer's bytes: 6 digits of a checksum that can be made in parts.
uint32_t AddToChecksum(uint32_t sum, const std::string& bytes);
inline uint32_t ChecksumNumber(uint32_t sum) { return sum % 1'000'000; }

class SimService final : public BuiltinService {
 public:
  // The guest has booted: nobody is connected, and nothing written.
  void Begin(uint64_t seed);
  // One step of a guest that runs. Returns frames taken.
  int Step(Nanoseconds now);
  // The application serves nobody until the next boot or checkpoint; the kernel still acknowledges.
  void Hang(bool hung) { hung_ = hung; }
  // The guest runs and takes no frame, as while its NIC is down.
  void DisableNic(bool disabled) { nic_disabled_ = disabled; }
  // Sees each segment that the guest sends on a connection that it has opened.
  void Tap(std::function<void(const sim::Bytes&)> tap) { tap_ = std::move(tap); }
  SimDisk& disk() { return disk_; }

  void Save(std::vector<std::byte>* state) const override;
  void Checkpoint() { Save(&at_checkpoint_); }
  void SaveAtCheckpoint(std::vector<std::byte>* state) const override { *state = at_checkpoint_; }
  [[nodiscard]] bool Load(std::span<const std::byte> state) override;
  [[nodiscard]] Nanoseconds Busy() const override { return busy_; }

 private:
  struct Connection {
    sim::SimTcp tcp;
    std::string request;
    uint32_t upload_left = 0, checksum = 0;
    uint32_t download_at = 0, download_left = 0;
    uint32_t blocked_until = 0;  // 0: it is not blocked
    uint8_t key = 0;
    std::unique_ptr<sim::SimTcp> echo;  // `upload_left` is read from it
    SimService* owner;
    Connection(Seq iss, uint16_t port, SimService* service);
    [[nodiscard]] bool HasWork() const {
      return (echo != nullptr ? *echo : tcp).readable() > 0 || download_left > 0;
    }
    void MakeEcho(Seq iss, uint16_t port);
    template <typename Archive>
    void VisitState(Archive& archive);
  };

  bool Answer(std::span<const std::byte> frame) override;
  void Forward(std::span<const std::byte> frame);
  void TakeEcho(std::span<const std::byte> frame, const Packet& packet);
  void Refuse(const Packet& packet);
  void Serve(Connection* connection);
  void TakeRequest(Connection* connection);
  void Unblock(Connection* connection);
  uint32_t Draw();
  uint64_t Below(uint64_t bound) { return random_() % bound; }

  std::mt19937_64 random_;
  Nanoseconds now_ = 0, busy_ = 0;
  uint64_t lag_ = 1;
  bool hung_ = false;
  bool nic_disabled_ = false;
  SimDisk disk_;
  std::map<uint16_t, std::unique_ptr<Connection>> connections_;  // by the client's port
  std::array<uint32_t, 10> registers_{};
  uint16_t echoes_ = 0;  // connections that it has opened
  uint16_t draws_ = 0;
  std::function<void(const sim::Bytes&)> tap_;
  std::vector<std::byte> at_checkpoint_;
};

}  // namespace falcon::addon
