/* Errors that come from outside the program: from input, disks, the network and clients. Functions return a status. A
 * function that fails sets no out-parameter except those that describe the error. For bugs in the program, use CHECK
 * (base/check.h). */
#ifndef KV_BASE_STATUS_H
#define KV_BASE_STATUS_H

enum status {
  STATUS_OK = 0,
  STATUS_INVALID,   /* the input is malformed or out of range */
  STATUS_TOO_LARGE, /* a named limit was exceeded */
  STATUS_NOT_FOUND, /* there is no such key, file or operation */
  STATUS_NOT_LEADER,
  STATUS_NO_LEADER,
  STATUS_NO_QUORUM,      /* the leader cannot reach enough members */
  STATUS_REMOVED,        /* this node is not a member of the cluster any more */
  STATUS_OVERLOADED,     /* a queue is full; nothing was done */
  STATUS_TOO_MANY,       /* one client has used up its share of a queue; nothing was done */
  STATUS_TIMEOUT,        /* the deadline passed; for a write the outcome is unknown */
  STATUS_DISK_FULL,      /* the disk has no space; for a client's write, nothing was done */
  STATUS_STORE_FULL,     /* the data would exceed the quota or the memory; nothing was done */
  STATUS_FOREIGN_GUEST,  /* a deletion would end a lease with a key that the token may not write; nothing was done */
  STATUS_ATTACHED_GUEST, /* a transaction would end a lease to which it attaches a key; nothing was done */
  STATUS_CORRUPT,
  STATUS_UNSUPPORTED, /* the data needs a newer version of the program */
  STATUS_IO,          /* an error of the operating system */
  STATUS_CLOSED       /* the connection or the node was closed */
};

const char *status_name(enum status status); /* returns a name such as "not_leader" */

/* The end of the advice for STATUS_DISK_FULL. The system reports a lack of inodes with the same error. */
#define CHECK_INODES "if the disk has space, check its inodes (df -i)"

enum { ERROR_TEXT_MAX = 1024 };
struct error {
  char text[ERROR_TEXT_MAX];
};

/* Formats err->text, unless `err` is NULL. Returns `status`, so that callers can `return error_set(...)`. */
enum status error_set(struct error *err, enum status status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Describes a value of errno, like strerror, but in any thread: `printf("%s", errno_text(code).text)`. */
enum { ERRNO_TEXT_MAX = 128 };
struct errno_text {
  char text[ERRNO_TEXT_MAX];
};
struct errno_text errno_text(int code);

#endif
