/* The configuration of a cluster: the list of its members. Log entries and snapshots contain it.
 *
 * A member is identified by its member number: 64 random bits, drawn when the data directory is created. So a
 * node that lost its data directory is a new member, although it keeps its id. Any thread may call these functions. */
#ifndef KV_TYPES_MEMBERS_H
#define KV_TYPES_MEMBERS_H

#include "base/bytes.h"
#include "base/status.h"
#include "types/limits.h"

enum { HOST_BYTES_MAX = 255, ADDRESS_CHARS_MAX = HOST_BYTES_MAX + 9 /* size of "[HOST]:PORT" with its NUL */ };

/* The log of a cluster that was made by a restore begins at this index or later (server/restore.h). */
#define RESTORED_INDEX_MIN UINT64_C(1000000000000)

/* The last 16 bits of a cluster's id say that its restores use small indices (server/restore.h). The mark is even,
 * because versions without small indices found clusters with odd ids. */
enum { CLUSTER_MARK_BITS = 0xffff, CLUSTER_MARK_SMALL = 0x5a3c };
static inline uint64_t cluster_id_make(uint64_t random, bool has_small_indices) {
  return has_small_indices ? (random & ~(uint64_t)CLUSTER_MARK_BITS) | CLUSTER_MARK_SMALL : random | 1;
}
static inline bool cluster_id_has_small_indices(uint64_t id) {
  return (id & CLUSTER_MARK_BITS) == CLUSTER_MARK_SMALL;
}

/* The id of a node, and the address at which other nodes reach it. */
struct node_address {
  char id[NODE_ID_BYTES_MAX + 1];
  char host[HOST_BYTES_MAX + 1]; /* an IP address without brackets, or a name; printable ASCII */
  uint16_t port;
};

struct program {
  uint64_t version; /* MAJOR << 32 | MINOR << 16 | PATCH; 0: unknown */
  uint64_t level;   /* the COMMAND_LEVEL of the program; 0: unknown */
};

enum member_role {
  MEMBER_VOTER = 1,
  MEMBER_LEARNER, /* does not vote yet; is promoted to voter by the leader after catching up */
  MEMBER_READER   /* never votes */
};

struct member {
  struct node_address at;
  uint64_t number;        /* the member number; never 0 */
  uint64_t start;         /* the newest known start of the node (see below); 0: unknown */
  struct program program; /* the program that the node has been running since `start` */
  enum member_role role;
};

struct members {
  uint64_t cluster; /* id of the cluster: random, not 0, and the same in all its configurations */
  uint8_t count;
  struct member list[MEMBERS_MAX]; /* the members, sorted by id; ids are unique */
};

const char *member_role_name(enum member_role role); /* "voter", "learner", "reader" */
/* Parses "MAJOR.MINOR.PATCH", and ignores any text after it. Returns 0 if the text has another form. */
uint64_t program_version_parse(const char *text);
/* Returns the highest level of commands that all members understand. */
uint64_t members_level(const struct members *members);
/* Writes HOST:PORT, with brackets around an IPv6 address. */
void node_address_format(const struct node_address *address, char out[ADDRESS_CHARS_MAX]);
/* Parses HOST:PORT. Does not change out->id. Returns false if the text has another form. */
bool node_address_parse(struct bytes text, struct node_address *out);
/* Returns whether the hosts and the ports are the same. Does not compare the ids. */
bool node_address_equal(const struct node_address *a, const struct node_address *b);
/* Returns whether the host stands for all interfaces, like 0.0.0.0. Other machines cannot connect to such a host. */
bool node_address_is_wildcard(const struct node_address *address);
/* Returns whether `id` has 1 to NODE_ID_BYTES_MAX characters of a-z A-Z 0-9 . _ - */
bool node_id_valid(struct bytes id);

/* These functions find a member by its id, or by its number. They return NULL if there is no such
 * member. */
const struct member *members_find(const struct members *members, const char *id);
const struct member *members_find_number(const struct members *members, uint64_t number);
/* Adds a member, or replaces the member with the same id. Returns false if the id is new and the list already has
 * MEMBERS_MAX members. */
bool members_put(struct members *members, const struct member *member);
void members_remove(struct members *members, const char *id);

/* ---- starts of a node ----
 *
 * A node counts its starts in its data directory. The 64-bit number `start` contains this count in its upper half, and
 * 32 random bits in its lower half. With this number, the other members recognize a node that runs on an older copy of
 * its directory. Such a copy lacks votes and entries, so the node must not use it. */

static inline uint64_t start_make(uint32_t count, uint32_t random) {
  return (uint64_t)count << 32 | random;
}
/* Returns true if a node that reports `start` runs on an older copy of its data directory. `known` is the newest start
 * that this node has reported before. */
static inline bool start_is_older(uint64_t start, uint64_t known) {
  return start != known && start >> 32 <= known >> 32;
}
/* Returns a number that identifies `start`, but is older than any real start (raft/members/copy_check.h). */
static inline uint64_t start_hide(uint64_t start) {
  return start % UINT32_MAX + 1;
}
static inline bool start_is_hidden(uint64_t start) {
  return start != 0 && start >> 32 == 0;
}

/* ---- encoding ----
 *
 *   u64 cluster | u8 count | count x member
 *   member:  u64 number | u64 start | u64 version | u64 level | u8 role | address
 *   address: u8 length, id | u8 length, host | u16 port
 *
 * This is the operand of the command `members` (types/command.h). */

void node_address_encode(const struct node_address *address, struct buffer *out);
/* Decodes the address at the beginning of `rest`, and advances `rest` past it. Returns false if the address is
 * incomplete or invalid. */
bool node_address_decode(struct bytes *rest, struct node_address *out);
void members_encode(const struct members *members, struct buffer *out);
/* Decodes a configuration. Returns STATUS_INVALID unless the bytes are exactly one valid configuration:
 * - It has 1 to MEMBERS_MAX members, and at least one of them is a voter.
 * - The members are sorted by id.
 * - No two members have the same number. */
enum status members_decode(struct bytes encoded, struct members *out);

#endif
