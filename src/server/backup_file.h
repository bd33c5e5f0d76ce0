/* Reads a backup from a file or a pipe, plain or compressed with gzip. Empty lines can follow its last line.
 * Any thread may call these functions. They block. */
#ifndef KV_SERVER_BACKUP_FILE_H
#define KV_SERVER_BACKUP_FILE_H

#include "kvsm/kvsm.h"

/* Reads the backup at `path` into `sm`; "-" is standard input. A backup is a snapshot of any version. Sets *bytes to
 * the size of this snapshot as the node wrote it. After an error, `sm` is unchanged, and *bytes is the size of the
 * file, or the size of the text that came from the pipe. Errors:
 *   STATUS_CORRUPT                the file is damaged, incomplete, or not a backup; `err` names the cause
 *   STATUS_UNSUPPORTED            a newer version wrote the backup
 *   STATUS_NOT_FOUND, STATUS_IO   the file cannot be read */
enum status backup_file_read(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err);
/* Like backup_file_read, but only checks the backup: `sm` gets its figures and its members (kvsm/kvsm_check.h). */
enum status backup_file_check(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err);

#endif
