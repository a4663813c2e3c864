// A mutex with priority inheritance, for a realtime thread that shares it with one that may be at
// ordinary priority.
#pragma once

#include <pthread.h>

#include "os/check.h"

namespace falcon {

class InheritingMutex {
 public:
  InheritingMutex() {
    pthread_mutexattr_t attributes;
    pthread_mutexattr_init(&attributes);
    pthread_mutexattr_setprotocol(&attributes, PTHREAD_PRIO_INHERIT);
    // A kernel may lack such futexes.
    if (pthread_mutex_init(&mutex_, &attributes) != 0)
      FALCON_CHECK(pthread_mutex_init(&mutex_, nullptr) == 0);
    pthread_mutexattr_destroy(&attributes);
  }
  ~InheritingMutex() { pthread_mutex_destroy(&mutex_); }
  InheritingMutex(const InheritingMutex&) = delete;
  InheritingMutex& operator=(const InheritingMutex&) = delete;

  void lock() { FALCON_CHECK(pthread_mutex_lock(&mutex_) == 0); }
  void unlock() { FALCON_CHECK(pthread_mutex_unlock(&mutex_) == 0); }

 private:
  pthread_mutex_t mutex_{};
};

}  // namespace falcon
