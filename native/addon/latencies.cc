// The data plane's latency histograms, as `Latencies` in src/lib/latencies.ts.
#include "addon/convert.h"

namespace falcon::addon {
namespace {

Napi::Object HistogramObject(Napi::Env env, std::span<const uint64_t> counts, Nanoseconds sum) {
  Napi::Array list = Napi::Array::New(env, counts.size());
  for (uint32_t i = 0; i < counts.size(); ++i) list.Set(i, static_cast<double>(counts[i]));
  Napi::Object histogram = Napi::Object::New(env);
  histogram.Set("counts", list);
  histogram.Set("sumNs", static_cast<double>(sum));
  return histogram;
}

}  // namespace

Napi::Object LatenciesObject(Napi::Env env, const PlaneSnapshot& snapshot) {
  Napi::Object both = Napi::Object::New(env);
  both.Set("commit", HistogramObject(env, snapshot.commit_times.counts, snapshot.commit_times.sum));
  both.Set("outputHold", HistogramObject(env, snapshot.held_waits, snapshot.held_waited));
  return both;
}

}  // namespace falcon::addon
