// The file that becomes the log's next segment. It is allocated in advance, or is an old segment
// overwritten with zeros, so that the log continues on a full volume.
//
// No scan reads it, and its content is not trusted after a restart or a failed write. Every call
// may be repeated after an error. Errors: WAL_FULL, WAL_FAILED.
#pragma once

#include <memory>
#include <string>

#include "log/log_index.h"
#include "log/segment.h"
#include "log/wal.h"

namespace falcon {

class SpareSegment {
 public:
  SpareSegment(Storage& storage, const WalOptions& options);

  // A released segment is renamed to this.
  [[nodiscard]] const std::string& path() const { return path_; }
  [[nodiscard]] bool Exists() const;
  // It has its room, and reads as zeros.
  [[nodiscard]] bool ready() const { return file_ != nullptr; }

  // Takes back the name that a failed Install gave the file. To be called before the next two.
  Status UndoInstall();
  // Replaces the file by a new one.
  Status Allocate();
  // Overwrites the file that exists.
  Status Zero();
  // Turns the file, which is ready, into the segment with this header.
  Status Install(const SegmentHeader& header, bool force, std::shared_ptr<Segment>* segment);

 private:
  Status Open(bool create, std::shared_ptr<Segment>* file);

  Storage& storage_;
  const std::string directory_;
  const std::string path_;
  const uint64_t segment_bytes_;
  std::shared_ptr<Segment> file_;
  std::string unconfirmed_path_;  // renamed to, but the directory's fsync failed
};

}  // namespace falcon
