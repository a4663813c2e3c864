#include "addon/commands.h"

#include <algorithm>
#include <cstring>
#include <string>
#include <unordered_map>
#include <vector>

#include "addon/convert.h"

namespace falcon::addon {
namespace {

class Fields {
 public:
  // `wrong` gets the name of a field that is missing or of another type.
  Fields(const Napi::Value& object, std::string* wrong) : object_(object), wrong_(wrong) {}

  template <typename T = uint64_t>
  [[nodiscard]] T Number(const char* key) const {
    const Napi::Value value = Get(key, &Napi::Value::IsNumber);
    return static_cast<T>(value.IsEmpty() ? 0 : value.As<Napi::Number>().Int64Value());
  }
  [[nodiscard]] bool Flag(const char* key) const {
    const Napi::Value value = Get(key, &Napi::Value::IsBoolean);
    return !value.IsEmpty() && value.As<Napi::Boolean>().Value();
  }
  [[nodiscard]] std::string Text(const char* key) const {
    const Napi::Value value = Get(key, &Napi::Value::IsString);
    return value.IsEmpty() ? std::string() : value.As<Napi::String>().Utf8Value();
  }
  [[nodiscard]] std::vector<std::byte> Bytes(const char* key) const {
    const auto bytes = BytesOf(Get(key, &Napi::Value::IsTypedArray));
    return {bytes.begin(), bytes.end()};
  }
  [[nodiscard]] std::string Grant(const char* key) const {
    const std::vector<std::byte> bytes = Bytes(key);
    return {reinterpret_cast<const char*>(bytes.data()), bytes.size()};
  }
  [[nodiscard]] std::vector<Fields> List(const char* key) const {
    const auto array = Get(key, &Napi::Value::IsArray).As<Napi::Array>();
    std::vector<Fields> list;
    for (uint32_t i = 0; !array.IsEmpty() && i < array.Length(); ++i)
      list.emplace_back(array.Get(i), wrong_);
    return list;
  }
  [[nodiscard]] PeerId peer() const { return Number<PeerId>("peer"); }
  [[nodiscard]] View view() const { return Number("view"); }
  [[nodiscard]] uint64_t session() const { return Number("session"); }

 private:
  [[nodiscard]] Napi::Value Get(const char* key, bool (Napi::Value::*is_right)() const) const {
    const Napi::Value value =
        object_.IsObject() ? object_.As<Napi::Object>().Get(key) : Napi::Value();
    if ((value.*is_right)()) return value;
    *wrong_ = key;
    return {};
  }

  Napi::Value object_;
  std::string* wrong_;
};

template <typename Method, typename... Arguments>
Command Call(Method method, Arguments... arguments) {
  return [=](DataPlane& plane) { (plane.*method)(arguments...); };
}

// On the session's lane.
template <typename Method, typename... Arguments>
Command CallLane(Method method, const Fields& fields, Arguments... arguments) {
  return [=, session = fields.session()](DataPlane& plane) {
    (plane.sessions().Of(session).*method)(session, arguments...);
  };
}

template <auto kMethod>
Command OfView(const Fields& fields) {
  return Call(kMethod, fields.view());
}

template <auto kMethod>
Command OfSession(const Fields& fields) {
  return CallLane(kMethod, fields);
}

Command Follow(const Fields& f) {
  const LogPosition base{f.Number("baseOp"), f.Number("baseView"),
                         f.Number<uint32_t>("baseChecksum")};
  return Call(&DataPlane::Follow, f.view(), f.peer(), f.Number("agreeOp"), base);
}

Command ReleaseOutput(const Fields& f) {
  OutputRule rule{f.Number("rule"), f.Flag("alone"), {}};
  static_assert(static_cast<uint64_t>(-1) == Relied::kAtCapture);
  for (const Fields& one : f.List("relied"))
    rule.relied.push_back(
        {one.peer(), one.Number("since"), one.Number("covered"), one.Flag("repairable")});
  return Call(&DataPlane::ReleaseOutput, f.view(), rule);
}

Command TransferOpen(const Fields& f) {
  TransferOptions o;
  o.session = f.session();
  o.peer = f.peer();
  o.source = f.Text("role") == "source";
  o.based = f.Flag("based");
  o.ram_bytes = f.Number("ramBytes");
  const std::vector<std::byte> key = f.Bytes("key");
  std::memcpy(o.key.data(), key.data(), std::min(key.size(), o.key.size()));
  o.ram_path = f.Text("ram");
  o.inbox_path = f.Text("inbox");
  o.state_path = f.Text("state");
  o.grant = f.Grant("grant");
  o.verify = f.Flag("verify");
  o.beside_path = f.Text("beside");
  o.lane = f.Number("lane");
  o.must_stage = f.Flag("mustStage");
  o.set_format = f.Flag("pageRuns") ? SetFormat::kRuns : SetFormat::kBitmap;
  o.urgent = f.Flag("urgent");
  if (f.Flag("limitsDisks")) o.disk_changes = f.Bytes("diskChanges");
  o.journal_path = f.Text("journal");
  o.variables = {f.Text("variablesPath"), f.Number("variablesBytes")};
  for (const Fields& disk : f.List("disks")) {
    const IntentFile intents{disk.Text("intents"), disk.Number<int64_t>("intentTermNs")};
    o.disks.push_back({disk.Text("path"), disk.Text("beside"), disk.Number("bytes"), intents});
  }
  return [o](DataPlane& plane) { plane.sessions().Open(o); };
}

using Reader = Command (*)(const Fields&);
using In = const Fields&;
using Plane = DataPlane;
using Lane = SessionLane;

// The formatter would give each row four lines.
// clang-format off
const std::unordered_map<std::string, Reader> kCommands = {
    {"promise", OfView<&Plane::Promise>},
    {"lead", OfView<&Plane::Lead>},
    {"follow", Follow},
    {"feed", [](In f) { return Call(&Plane::Feed, f.peer(), f.view(), f.Number("agreeOp")); }},
    {"resign", OfView<&Plane::Resign>},
    {"holdInput", OfView<&Plane::HoldInput>},
    {"releaseInput", OfView<&Plane::ReleaseInput>},
    {"surrender", OfView<&Plane::Surrender>},
    {"reclaim", OfView<&Plane::Reclaim>},
    {"openGate", OfView<&Plane::OpenGate>},
    {"setTimes", [](In f) {
       return Call(&Plane::SetTimes, f.Number<int64_t>("heartbeatNs"), f.Number<int64_t>("leaseNs")); }},
    {"setStretch", [](In f) { return Call(&Plane::SetStretch, f.Number<uint32_t>("stretch")); }},
    {"setIdle", [](In f) { return Call(&Plane::SetIdle, f.Number<int64_t>("sleepNs")); }},
    {"keepLogFrom", [](In f) { return Call(&Plane::KeepLogFrom, f.Number("op")); }},
    {"probeLan", [](In f) -> Command {
       return [members = f.Number<uint32_t>("members"), asks = f.Flag("asks")](Plane& p) {
         p.lan().Set(members, asks); }; }},
    {"setForce", [](In f) { return Call(&Plane::SetForce, f.Flag("force")); }},
    {"setMembers", [](In f) {
       return Call(&Plane::SetMembers, f.Number("members"), f.Number<uint32_t>("voters")); }},
    {"releaseOutput", ReleaseOutput},
    {"requireLoggedInput", [](In f) { return Call(&Plane::RequireLoggedInput, f.Flag("required")); }},
    {"admitInput", [](In f) { return Call(&Plane::AdmitInput, f.Flag("admit")); }},
    {"isolate", [](In f) { return Call(&Plane::Isolate, f.Flag("isolated")); }},
    {"setGuest", [](In f) {
       return Call(&Plane::SetGuest, f.Number<GuestMode>("mode"), f.Number("bootOp")); }},
    {"adoptGuest", [](In f) { return Call(&Plane::AdoptGuest, f.Number("bootOp"), f.Number("op")); }},
    {"disconnect", [](In f) { return Call(&Plane::Disconnect, f.peer()); }},
    {"sendMail", [](In f) { return Call(&Plane::SendMail, f.peer(), f.Bytes("message")); }},
    {"sendUrgent", [](In f) { return Call(&Plane::SendUrgent, f.peer(), f.Bytes("message")); }},
    {"takeBeat", [](In f) { return Call(&Plane::TakeBeat, f.peer(), f.Bytes("message")); }},
    {"propose", [](In f) {
       return Call(&Plane::Propose, f.Number<EntryKind>("kind"), f.Bytes("payload")); }},

    {"transferOpen", TransferOpen},
    {"transferRest", OfSession<&Lane::Rest>},
    {"transferAttach", [](In f) {
       return CallLane(&Lane::Attach, f, f.Grant("inbox"), f.Grant("ram")); }},
    {"transferLimitDisks", [](In f) { return CallLane(&Lane::LimitDisks, f, f.Bytes("changes")); }},
    {"transferCollecting", [](In) -> Command { return [](Plane& p) { p.sessions().Collecting(); }; }},
    {"transferCollected", [](In f) -> Command {
       return [id = f.session(), file = f.Text("file")](Plane& p) {
         p.sessions().Collected(id, file); }; }},
    {"transferRound", [](In f) {
       return CallLane(&Lane::Round, f, f.Number<uint32_t>("round"), f.Number<RoundPages>("pages"),
                       f.Flag("final")); }},
    {"transferSync", OfSession<&Lane::Sync>},
    {"transferCapture", [](In f) {
       return CallLane(&Lane::Capture, f, SessionCheckpoint::Order{
           f.Number<uint32_t>("round"), f.Flag("passive"), f.Flag("paused")}); }},
    {"transferSend", [](In f) { return CallLane(&Lane::Send, f, f.Text("file")); }},
    {"transferLook", OfSession<&Lane::Look>},
    {"transferTake", [](In f) { return CallLane(&Lane::Take, f, f.Text("file")); }},
    {"transferRelease", OfSession<&Lane::Release>},
    {"transferRings", OfSession<&Lane::Rings>},
    {"transferApply", OfSession<&Lane::Apply>},
    {"transferInstall", [](In f) { return CallLane(&Lane::Install, f, f.Flag("passive")); }},
    {"transferClose", OfSession<&Lane::Close>},
    {"transferForget", [](In f) -> Command {
       return [peer = f.peer()](Plane& p) { p.sessions().Forget(peer); }; }},
    {"transferRebase", [](In f) -> Command {
       return [peer = f.peer(), epoch = f.Number("epoch")](Plane& p) {
         p.sessions().Rebase(peer, epoch); }; }},

    {"repairAccept", [](In) -> Command { return [](Plane& p) { p.sessions().repairs().target().Accept(); }; }},
    {"repairRefuse", [](In) -> Command { return [](Plane& p) { p.sessions().repairs().target().Refuse(); }; }},

    {"streamDrop", [](In f) -> Command { return [peer = f.peer()](Plane& p) { p.stream().Drop(peer); }; }},
    {"streamCover", [](In f) -> Command {
       return [input = f.Number("input")](Plane& p) { p.stream().Cover(input); }; }},
    {"streamSettle", [](In f) -> Command {
       return [devices = f.Flag("withDevices")](Plane& p) { p.stream().Settle(devices); }; }},
    {"streamAllow", [](In f) -> Command {
       return [extra = f.Number<int64_t>("extraNs")](Plane& p) { p.stream().Allow(extra); }; }},
    {"streamActivate", [](In) -> Command { return [](Plane& p) { p.stream().Activate(); }; }},
    {"streamHold", [](In f) -> Command {
       return [patient = f.Flag("patient")](Plane& p) { p.stream().Hold(patient); }; }},
    {"streamRelease", [](In) -> Command { return [](Plane& p) { p.stream().Release(); }; }},
};
// clang-format on

}  // namespace

Command ReadCommand(const Napi::Value& name, const Napi::Value& fields) {
  const std::string text = name.ToString().Utf8Value();
  const auto found = kCommands.find(text);
  std::string wrong;
  Command command = found == kCommands.end() ? nullptr : found->second(Fields(fields, &wrong));
  if (command != nullptr && wrong.empty()) return command;
  const std::string why = command == nullptr ? "is no command" : "has no valid " + wrong;
  Napi::TypeError::New(name.Env(), text + " " + why).ThrowAsJavaScriptException();
  return nullptr;
}

}  // namespace falcon::addon
