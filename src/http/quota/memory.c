#include "http/quota/memory.h"

#include "base/check.h"

enum {
  RESERVE_DIVISOR = 8,  /* 1/RESERVE_DIVISOR of the memory is reserved for small claims */
  SPARED_DIVISOR = 4,   /* the largest claim leaves 1/SPARED_DIVISOR of the memory, including the reserve */
  PIECE_DIVISOR = 16,   /* a piece takes 1/PIECE_DIVISOR of the room for unread output */
  WAITING_DIVISOR = 16, /* 1/WAITING_DIVISOR of `waiting_max` is reserved for clients within their quota */
  QUOTA_DIVISOR = 2     /* one client can use 1/QUOTA_DIVISOR of the memory */
};

static size_t beyond(size_t bytes, size_t limit) {
  return bytes > limit ? bytes - limit : 0;
}

static bool is_small(size_t bytes) {
  return bytes <= HTTP_STEP_BYTES;
}

/* Returns the highest value that memory->used may reach when a claim of this size is granted. */
static size_t bytes_max_of(const struct http_memory *memory, size_t bytes) {
  return is_small(bytes) ? memory->bytes_max : memory->bytes_max - memory->bytes_max / RESERVE_DIVISOR;
}

static bool has_space(const struct http_memory *memory, size_t bytes) {
  size_t bytes_max = bytes_max_of(memory, bytes);
  size_t used =
      memory->used + beyond(memory->unread_large, memory->unread_max) + (is_small(bytes) ? 0 : memory->handed_on);
  return used <= bytes_max && bytes <= bytes_max - used;
}

static void grant(struct http_memory *memory, const struct http_claim *claim) {
  memory->used += claim->bytes;
  claim->share->bytes += claim->bytes;
}

static void end_wait(struct http_memory *memory, struct http_claim *claim) {
  list_remove(&claim->link);
  memory->waiting -= claim->waiting_bytes;
  claim->waiting_bytes = 0;
}

static void grant_waiting(struct http_memory *memory, struct list *waiting) {
  while (!list_empty(waiting)) {
    struct http_claim *claim = (struct http_claim *)waiting->next;
    if (!has_space(memory, http_memory_counted(memory, claim->bytes))) return; /* the limit may have fallen */
    end_wait(memory, claim);
    grant(memory, claim);
    claim->granted(claim);
  }
}

/* Returns whether the claim fits into the client's quota, the fraction of the memory that one client can use. Small
 * claims always fit, and so do claims of a client whose other connections use little memory. */
static bool is_within_quota(const struct http_memory *memory, const struct http_claim *claim) {
  size_t others = memory->clients[claim->share->client].memory_bytes - claim->share->bytes;
  bool is_alone = others <= memory->bytes_max / RESERVE_DIVISOR;
  return is_small(claim->bytes) || is_alone || others + claim->bytes <= memory->bytes_max / QUOTA_DIVISOR;
}

static void enqueue(struct http_memory *memory, struct http_claim *claim) {
  claim->over_quota = !is_within_quota(memory, claim);
  if (claim->over_quota) {
    list_push_back(&memory->over_quota, &claim->link);
    return;
  }
  memory->clients[claim->share->client].memory_bytes += claim->bytes;
  list_push_back(is_small(claim->bytes) ? &memory->small : &memory->large, &claim->link);
}

/* Moves each claim of `client` from `over_quota` to `small` or `large` if the claim now fits into the client's quota.
 * Call this after the client has freed memory. */
static void continue_client(struct http_memory *memory, uint32_t client) {
  struct list *next = memory->over_quota.next;
  while (next != &memory->over_quota) {
    struct http_claim *claim = (struct http_claim *)next;
    next = next->next;
    if (claim->share->client != client || !is_within_quota(memory, claim)) continue;
    list_remove(&claim->link);
    enqueue(memory, claim);
  }
}

static void grant_all(struct http_memory *memory) {
  grant_waiting(memory, &memory->small);
  if (list_empty(&memory->small)) grant_waiting(memory, &memory->large);
}

static void grant_after_release(struct http_memory *memory, uint32_t client) {
  continue_client(memory, client);
  grant_all(memory);
}

void http_memory_init(struct http_memory *memory, size_t bytes_max, struct http_usage *usage) {
  *memory = (struct http_memory){.bytes_max = bytes_max,
                                 .tolerated_bytes = bytes_max,
                                 .waiting_max = SIZE_MAX,
                                 .unread_max = bytes_max,
                                 .clients = usage->clients};
  list_init(&memory->small);
  list_init(&memory->large);
  list_init(&memory->over_quota);
}

void http_memory_resize(struct http_memory *memory, size_t bytes_max) {
  const size_t needed = memory->used + bytes_max / RESERVE_DIVISOR;
  if (needed < memory->tolerated_bytes) memory->tolerated_bytes = needed;
  if (bytes_max > memory->tolerated_bytes) memory->tolerated_bytes = bytes_max;
  memory->bytes_max = bytes_max;
  grant_all(memory);
}

void http_memory_hold(struct http_memory *memory, struct http_share *share, size_t bytes) {
  size_t *of_client = &memory->clients[share->client].memory_bytes;
  CHECK(memory->used >= share->bytes && *of_client >= share->bytes);
  bool grew = bytes > share->bytes;
  memory->used += bytes - share->bytes;
  *of_client += bytes - share->bytes;
  share->bytes = bytes;
  if (!grew) grant_after_release(memory, share->client);
}

size_t http_memory_park(struct http_memory *memory, struct http_share *share, size_t bytes) {
  const size_t most = share->parked + (memory->parked < memory->parked_max ? memory->parked_max - memory->parked : 0);
  memory->parked -= share->parked;
  share->parked = bytes < most ? bytes : most;
  memory->parked += share->parked;
  return share->parked;
}

void http_memory_limit_unread(struct http_memory *memory, size_t bytes_max) {
  if (memory->unread < memory->unread_max) memory->unread_max = memory->unread;
  if (bytes_max > memory->unread_max) memory->unread_max = bytes_max;
  grant_all(memory);
}

void http_memory_hold_unread(struct http_memory *memory, struct http_share *share, size_t bytes) {
  const bool frees_excess = bytes < share->unread && memory->unread_large > memory->unread_max;
  memory->unread += bytes - share->unread;
  memory->unread_large += beyond(bytes, HTTP_SMALL_BYTES) - beyond(share->unread, HTTP_SMALL_BYTES);
  share->unread = bytes;
  if (frees_excess) grant_all(memory);
}

size_t http_memory_piece_bytes(const struct http_memory *memory) {
  const size_t bytes = beyond(memory->unread_max, memory->unread) / PIECE_DIVISOR;
  if (bytes > HTTP_STEP_BYTES) return HTTP_STEP_BYTES;
  return bytes > HTTP_PIECE_BYTES_MIN ? bytes : HTTP_PIECE_BYTES_MIN;
}

void http_memory_move(struct http_memory *memory, struct http_share *share, uint32_t client) {
  uint32_t previous = share->client;
  memory->clients[previous].memory_bytes -= share->bytes;
  memory->clients[client].memory_bytes += share->bytes;
  share->client = client;
  grant_after_release(memory, previous);
}

bool http_memory_has(const struct http_memory *memory, size_t bytes) {
  return list_empty(is_small(bytes) ? &memory->small : &memory->large) && has_space(memory, bytes);
}

size_t http_memory_counted(const struct http_memory *memory, size_t bytes) {
  size_t bytes_max = memory->bytes_max - memory->bytes_max / SPARED_DIVISOR;
  return is_small(bytes) || bytes < bytes_max ? bytes : bytes_max;
}

bool http_memory_claim(struct http_memory *memory, struct http_claim *claim, size_t bytes) {
  CHECK(list_empty(&claim->link));
  bytes = http_memory_counted(memory, bytes);
  claim->bytes = bytes;
  if (is_within_quota(memory, claim) && http_memory_has(memory, bytes)) {
    memory->clients[claim->share->client].memory_bytes += bytes;
    grant(memory, claim);
    return true;
  }
  enqueue(memory, claim);
  return false;
}

bool http_memory_let_wait(struct http_memory *memory, struct http_claim *claim, size_t bytes) {
  const size_t reserved = claim->over_quota ? memory->waiting_max / WAITING_DIVISOR : 0;
  claim->waiting_bytes = bytes;
  memory->waiting += bytes;
  return memory->waiting <= memory->waiting_max - reserved;
}

void http_memory_withdraw(struct http_memory *memory, struct http_claim *claim) {
  if (list_empty(&claim->link)) return;
  if (!claim->over_quota) memory->clients[claim->share->client].memory_bytes -= claim->bytes;
  end_wait(memory, claim);
}

bool http_memory_is_short(const struct http_memory *memory) {
  return !list_empty(&memory->small) || !list_empty(&memory->large);
}

bool http_memory_exceeded(const struct http_memory *memory) {
  /* A piece can need more than its claim. The margin keeps that from costing an honest client its connection. */
  return memory->used + beyond(beyond(memory->unread_large, memory->unread_max), memory->unread_max) >
         memory->tolerated_bytes;
}
