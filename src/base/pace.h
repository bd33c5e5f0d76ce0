/* Makes background work yield to clients. Such work moves many bytes: it writes a snapshot, fills a segment, or brings
 * a learner up to date. At full speed, it would use up the bandwidth of the disk and the time of the processors.
 *
 * The work proceeds in small pieces. While clients write, it pauses after each piece. But the log grows meanwhile, and
 * the work must end before the log has grown too much. So the work pauses only while it is more than twice as fast as
 * necessary. A pause has a fixed length, so the work ends in bounded time. No lock or thread is held during a pause.
 *
 * Only the loop thread uses a pace. A zeroed pace is valid.
 *
 * Background work also syncs after each piece, so that a sync of the log never waits for many bytes. On a disk that
 * needs 30 ms for any sync, that would limit the work to 8 MB/s. So a stride measures the syncs, and makes the pieces
 * larger as long as this hardly makes a sync longer. A disk that is slow because of its bandwidth keeps small pieces.
 * A stride belongs to the thread that does the work. */
#ifndef KV_BASE_PACE_H
#define KV_BASE_PACE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
  PACE_PAUSE_MS = 8,       /* with pieces of 256 KiB, work proceeds at about 30 MB/s */
  PACE_ACTIVE_MS = 50,     /* clients count as writing for this time after a write */
  PACE_GROWTH_DIVISOR = 4, /* without another limit, the log may grow by this fraction of the size of the work */
  PACE_DOUBLINGS_MAX = 6   /* see pace_pieces */
};

struct pace {
  uint64_t last_index;      /* the last index of the log at the previous call; 0: unknown */
  uint64_t active_until_ms; /* until when clients count as writing */
  uint64_t resume_ms;       /* the earliest time for the next piece */
  uint32_t doublings;       /* the number of calls of pace_pauses since the last pause, up to PACE_DOUBLINGS_MAX */
};

struct pace_progress {
  uint64_t last_index; /* the last index of the log, which changes when clients write */
  uint64_t done_bytes;
  uint64_t total_bytes;
  uint64_t growth_bytes;     /* how much the log has grown during the work */
  uint64_t growth_bytes_max; /* how much the log may grow during the work; 0: the work is urgent */
};

/* Returns true if the work must pause until pace->resume_ms. Call this after each piece or job. */
bool pace_pauses(struct pace *pace, uint64_t now_ms, struct pace_progress progress);

/* Returns how many pieces a worker thread should handle in its next job: one after a pause, and twice as many after
 * each job without a pause. So work that is late does not wait for a busy loop after each piece. */
static inline uint32_t pace_pieces(const struct pace *pace) {
  return UINT32_C(1) << pace->doublings;
}

/* Returns the end of the current pause; UINT64_MAX: there is no pause. */
static inline uint64_t pace_deadline_ms(const struct pace *pace, uint64_t now_ms) {
  return now_ms < pace->resume_ms ? pace->resume_ms : UINT64_MAX;
}

enum {
  STRIDE_SLOW_US = 5000,   /* a sync that takes less time is no reason for larger pieces */
  STRIDE_DOUBLINGS_MAX = 6 /* pieces of 256 KiB grow to at most 16 MiB */
};

/* The number of bytes between two syncs. A zeroed stride is valid, and never grows. */
struct stride {
  uint64_t (*clock_us)(void);
  uint64_t begin_us;   /* when the current sync began */
  uint64_t latency_us; /* the shortest sync since the last one of a smallest piece */
  uint32_t doublings;
};

/* Returns the size of the next piece; `least_bytes` is the size on a fast disk. */
static inline uint64_t stride_bytes(const struct stride *stride, uint64_t least_bytes) {
  return least_bytes << stride->doublings;
}

/* Returns the time of the stride's clock; always 0 if it has none. */
static inline uint64_t stride_now_us(const struct stride *stride) {
  return stride->clock_us != NULL ? stride->clock_us() : 0;
}

/* Call these functions before and after the sync of a piece. */
void stride_begin(struct stride *stride);
void stride_end(struct stride *stride);

#endif
