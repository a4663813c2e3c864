// Clients of a simulated guest's registers (test/sim/native/sim_service.h), each over a TCP
// connection of its own: they share registers, send and fetch much at once, come in fragments, end
// connections and open others, or vanish. They write down what they saw, and what nobody may see.
//
// Two clients never write the same register at the same time: in which order guests take such
// writes is not promised.
#pragma once

#include <deque>
#include <memory>
#include <random>
#include <set>
#include <string>
#include <vector>

#include "sim/native/sim_echo.h"
#include "sim/native/sim_service.h"
#include "sim/native/sim_tcp.h"

namespace falcon::addon {

class SimClients {
 public:
  // On a register; nothing else is kept of transfers.
  struct Operation {
    int key;
    uint32_t value;
    bool write;
    Nanoseconds start, end;
  };

  // `draws`: they also ask for numbers that the guest draws, as no two guests do alike.
  SimClients(uint64_t seed, size_t count, Nanoseconds now, bool draws);
  // Two more: one has the guest connect to the echo server, and one connects to it through the
  // guest.
  void AddEchoClients(Nanoseconds now);

  // A frame that a gate has let out.
  void Hear(Frame frame, Nanoseconds now);
  // One step. What reaches the cluster's taps in it is in `arrived()`.
  void Step(Nanoseconds now, bool ask);
  [[nodiscard]] const std::vector<sim::Bytes>& arrived() const { return arrived_; }
  // Who still waits for an answer, and for what.
  [[nodiscard]] std::vector<std::string> Waiting(Nanoseconds now) const;

  [[nodiscard]] const std::vector<Operation>& history() const { return history_; }
  [[nodiscard]] const std::vector<std::string>& troubles() const { return troubles_; }
  // Bytes that were sent or fetched in one piece.
  [[nodiscard]] uint64_t transferred() const { return transferred_; }
  // Of those, on connections that the guest has opened, and that it has forwarded.
  [[nodiscard]] uint64_t echoed() const { return echoed_; }
  [[nodiscard]] uint64_t forwarded() const { return forwarded_; }
  // Bytes of the echo server that have reached the cluster's taps in the last step.
  [[nodiscard]] size_t EchoArrived() const;
  [[nodiscard]] uint64_t connections() const { return next_port_ - kFirstPort; }

 private:
  static constexpr uint16_t kFirstPort = 40000;
  enum class Kind : uint8_t { kRegisters, kEchoed, kForwarded };
  struct Client {
    Kind kind = Kind::kRegisters;
    std::unique_ptr<sim::SimTcp> tcp;
    std::string reply;
    bool narrow = false;  // its frames come in fragments
    char asked = 0;       // 0: it waits for nothing
    Operation operation{};
    uint32_t number = 0, checksum = 0;
    size_t got = 0;  // of a download
  };
  struct Flight {
    Nanoseconds arrives;
    sim::Bytes frame;
  };

  void Open(Client* client, Nanoseconds now);
  void Send(const sim::Bytes& frame, bool narrow, Nanoseconds now);
  void Turn(Client* client, Nanoseconds now, bool ask);
  void Ask(Client* client, Nanoseconds now);
  void AskForEcho(Client* client, Nanoseconds now);
  void TakeReply(Client* client, Nanoseconds now);
  void Trouble(const Client& client, const std::string& what);
  uint64_t Below(uint64_t bound) { return random_() % bound; }
  bool Chance(uint64_t one_in) { return Below(one_in) == 0; }
  Nanoseconds Delay() { return Chance(10) ? static_cast<Nanoseconds>(Below(5)) * kMillisecond : 0; }

  std::mt19937_64 random_;
  Nanoseconds now_;
  bool draws_;
  std::vector<std::unique_ptr<Client>> clients_;
  std::vector<std::unique_ptr<sim::SimTcp>> ending_;
  std::deque<Flight> up_, down_;
  std::vector<sim::Bytes> arrived_;
  std::set<int> being_written_;
  std::vector<Operation> history_;
  std::vector<std::string> troubles_;
  uint32_t written_ = 0;
  uint64_t transferred_ = 0, echoed_ = 0, forwarded_ = 0;
  SimEcho echo_{[this](const sim::Bytes& frame) { Send(frame, false, now_); },
                [this](const sim::Bytes& frame) { Hear(frame, now_); }};
  uint16_t next_port_ = kFirstPort, packets_ = 0;
};

}  // namespace falcon::addon
