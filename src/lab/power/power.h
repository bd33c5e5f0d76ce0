/* Cuts the power of any program, without root.
 *
 * A seccomp filter stops each sync of the program, and reports it to a thread of this process. The thread delays the
 * sync if the disk is slow, copies what the sync makes durable (lab/power/image.h), and lets the program continue.
 * After the program has been killed, its folder gets the content of the copy.
 *
 *     this process:  power_open ... power_stop, kill the program, power_restore, power_close
 *     its child:     power_report, start the program
 *
 * This needs Linux 5.19 and /proc. The program cannot use io_uring, Linux AIO and openat2, which could sync unseen, and
 * gains no rights from setuid files. Only the loop thread may call these functions. */
#ifndef KV_PROCESS_POWER_POWER_H
#define KV_PROCESS_POWER_POWER_H

#include "base/status.h"
#include "lab/power/image.h"

#include <stdint.h>

struct power;

struct power_state {
  uint64_t syncs_count; /* the syncs that the program has begun */
  uint64_t excess_ms;   /* the most by which the time of the copies has ever exceeded a fifth of some period */
  struct image_state image;
};

/* Returns whether this system allows the watching. Otherwise, `err` has the reason. */
bool power_is_possible(struct error *err);

/* Begins to watch a folder, whose present content is durable. Borrows `folder`. `*out` is owned, and so is `*socket`,
 * which the caller passes on to the process that calls power_report. */
enum status power_open(const char *folder, struct power **out, int *socket, struct error *err);
/* Reports the syncs of the calling thread and of its later children, for good. Takes `socket`. */
enum status power_report(int socket, struct error *err);

/* Delays each sync, including those that already wait. 0 ends the delays. */
void power_set_delay(struct power *power, uint32_t ms);
/* Makes everything durable, as the kernel does some time after a write. */
void power_write_back(struct power *power);
struct power_state power_state(struct power *power);

/* Stops the disk: no further sync returns. */
void power_stop(struct power *power);
/* Stops the disk, and calls image_restore. The processes of the program must have ended. */
void power_restore(struct power *power, image_report *report, void *context);
/* Takes `power`. Later syncs of the program fail. */
void power_close(struct power *power);

#endif
