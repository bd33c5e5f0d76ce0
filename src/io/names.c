/* Each name is looked up on its own thread. start_lookup_thread is called unless a thread is already looking up the
 * name. The thread puts the result into a mailbox and wakes the loop. Then on_results calls `done` for all lookups that
 * wait for this name. The loop and the threads share the mailbox, and its last user frees it. When the loop has ended,
 * threads drop their results. */
#include "io/names.h"

#include "base/check.h"
#include "base/log.h"
#include "base/mutex.h"
#include "io/backend.h"

#include <netdb.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

enum { WARN_AFTER_MS = 1000 }; /* how long a lookup waits for a result before a warning is logged */

struct mailbox {
  pthread_mutex_t mutex; /* guards the members below */
  struct list answered;
  uv_async_t *wake; /* wakes the loop; NULL: the loop has ended */
  size_t users;
};

struct question {
  struct list link;
  struct mailbox *mailbox;
  struct name *name; /* the name to look up; only the loop thread uses it */
  int status;
  struct io_addresses found;
  char host[];
};

struct name {
  struct list link; /* link in the list of names, which is ordered by last use; must be the first member */
  struct io_loop *loop;
  struct list waiting;
  struct io_timer *timer;  /* armed while lookups wait */
  bool is_resolving;       /* a thread is looking up this name, or its result is in the mailbox */
  bool warned;             /* a warning was logged since the last result */
  bool is_reusable;        /* io_lookup_start has asked for the latest result */
  uint64_t fresh_until_ms; /* connections can reuse the result until this time */
  struct io_addresses known;
  char host[];
};

struct io_lookup {
  struct list link;
  io_lookup_done *done;
  void *context;
};

struct io_names {
  struct list list; /* struct name, owned */
  size_t count;
  struct mailbox *mailbox;
};

/* ---- addresses ---- */

static void keep_addresses(const struct addrinfo *info, struct io_addresses *out) {
  *out = (struct io_addresses){0};
  for (; info != NULL && out->count < IO_ADDRESSES_MAX; info = info->ai_next)
    if (info->ai_addrlen <= sizeof out->list[0]) memcpy(&out->list[out->count++], info->ai_addr, info->ai_addrlen);
}

static int resolve(const char *host, int flags, struct io_addresses *out) {
  struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = flags};
  struct addrinfo *info = NULL;
  int status = getaddrinfo(host, NULL, &hints, &info);
  if (status != 0) return status;
  keep_addresses(info, out);
  freeaddrinfo(info);
  return out->count > 0 ? 0 : EAI_NONAME;
}

bool io_address_read(const char *host, struct io_addresses *out) {
  return resolve(host, AI_NUMERICHOST, out) == 0;
}

void io_address_set_port(struct sockaddr_storage *address, uint16_t port) {
  if (address->ss_family == AF_INET6)
    ((struct sockaddr_in6 *)address)->sin6_port = htons(port);
  else
    ((struct sockaddr_in *)address)->sin_port = htons(port);
}

uint16_t io_address_port(const struct sockaddr_storage *address) {
  struct sockaddr_in v4; /* both families have the port at the same place */
  memcpy(&v4, address, sizeof v4);
  return ntohs(v4.sin_port);
}

socklen_t io_address_bytes(const struct sockaddr_storage *address) {
  return address->ss_family == AF_INET6 ? sizeof(struct sockaddr_in6) : sizeof(struct sockaddr_in);
}

const char *io_address_text(const struct sockaddr_storage *address, char out[IO_ADDRESS_CHARS]) {
  if (getnameinfo((const struct sockaddr *)address, io_address_bytes(address), out, IO_ADDRESS_CHARS, NULL, 0,
                  NI_NUMERICHOST) != 0)
    out[0] = '\0';
  return out;
}

static bool is_loopback(const struct sockaddr_storage *address) {
  if (address->ss_family != AF_INET6)
    return ntohl(((const struct sockaddr_in *)address)->sin_addr.s_addr) >> 24 == IN_LOOPBACKNET;
  return IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *)address)->sin6_addr);
}

bool io_addresses_are_loopback(const struct io_addresses *addresses) {
  for (size_t i = 0; i < addresses->count; i++)
    if (!is_loopback(&addresses->list[i])) return false;
  return addresses->count > 0;
}

/* ---- the mailbox ---- */

/* Unlocks the mailbox, and drops the caller's reference to it. Frees the mailbox if this was the last reference. The
 * caller (the loop or a lookup thread) must hold the lock. */
static void release_mailbox(struct mailbox *mailbox) {
  bool last = --mailbox->users == 0;
  mutex_unlock(&mailbox->mutex);
  if (!last) return;
  CHECK(pthread_mutex_destroy(&mailbox->mutex) == 0);
  free(mailbox);
}

static void deliver(struct question *question) {
  struct mailbox *mailbox = question->mailbox;
  mutex_lock(&mailbox->mutex);
  if (mailbox->wake != NULL) {
    list_push_back(&mailbox->answered, &question->link);
    CHECK(uv_async_send(mailbox->wake) == 0);
  } else {
    free(question);
  }
  release_mailbox(mailbox);
}

static void *look_up(void *context) {
  struct question *question = context;
  question->status = resolve(question->host, 0, &question->found);
  deliver(question);
  return NULL;
}

static void start_lookup_thread(struct name *name) {
  struct mailbox *mailbox = name->loop->names->mailbox;
  size_t host_bytes = strlen(name->host) + 1;
  struct question *question = xcalloc(1, sizeof *question + host_bytes);
  question->mailbox = mailbox;
  question->name = name;
  memcpy(question->host, name->host, host_bytes);
  name->is_resolving = true;
  mutex_lock(&mailbox->mutex);
  bool too_many = mailbox->users++ > IO_NAMES_MAX;
  mutex_unlock(&mailbox->mutex);
  pthread_attr_t detached;
  pthread_t thread;
  CHECK(pthread_attr_init(&detached) == 0);
  CHECK(pthread_attr_setdetachstate(&detached, PTHREAD_CREATE_DETACHED) == 0);
  if (too_many || pthread_create(&thread, &detached, look_up, question) != 0) {
    question->status = EAI_AGAIN;
    deliver(question);
  }
  CHECK(pthread_attr_destroy(&detached) == 0);
}

/* ---- on the loop thread ---- */

/* Calls `done` for every lookup that waits for this name. `done` may start and cancel lookups, even for this name. */
static void end_lookups(struct name *name, const char *why) {
  struct io_addresses known = name->known;
  struct list ended;
  list_init(&ended);
  list_move_all(&name->waiting, &ended);
  io_timer_disarm(name->timer);
  struct list *item;
  while ((item = list_pop_front(&ended)) != NULL) {
    struct io_lookup lookup = *(struct io_lookup *)item;
    free(item);
    lookup.done(lookup.context, known.count > 0 ? &known : NULL, why);
  }
}

static void take_result(struct question *question) {
  struct name *name = question->name;
  name->is_resolving = false;
  if (question->status == 0) {
    name->known = question->found;
    name->fresh_until_ms = io_loop_now_ms(name->loop) + IO_NAME_FALLBACK_MS;
    name->warned = false;
  }
  end_lookups(name, question->status == 0 ? "" : gai_strerror(question->status));
}

static void on_results(uv_async_t *handle) {
  struct mailbox *mailbox = ((struct io_loop *)handle->data)->names->mailbox;
  struct question *question;
  do {
    mutex_lock(&mailbox->mutex);
    question = (struct question *)list_pop_front(&mailbox->answered);
    mutex_unlock(&mailbox->mutex);
    if (question != NULL) take_result(question);
    free(question);
  } while (question != NULL);
}

static void on_timer(void *context) {
  struct name *name = context;
  if (list_empty(&name->waiting)) return;
  if (!name->is_resolving) { /* the lookups reuse the last result */
    end_lookups(name, "");
    return;
  }
  bool known = name->known.count > 0;
  if (!name->warned)
    LOG_WARN("io", "name_server_silent", LOG_STR("host", name->host),
             LOG_STR("next", known ? "the last known addresses are used" : "the lookup waits for the name server"));
  name->warned = true;
  if (known)
    end_lookups(name, "");
  else
    io_timer_arm(name->timer, WARN_AFTER_MS); /* also keeps the loop alive */
}

static struct name *find_name(const struct io_names *names, const char *host) {
  for (struct list *item = names->list.next; item != &names->list; item = item->next)
    if (strcmp(((struct name *)item)->host, host) == 0) return (struct name *)item;
  return NULL;
}

static void free_name(struct io_names *names, struct name *name) {
  list_remove(&name->link);
  names->count--;
  io_timer_destroy(name->timer);
  free(name);
}

/* If there are too many names, frees the least recently used one that is not being looked up. */
static void evict_name(struct io_names *names) {
  if (names->count < IO_NAMES_MAX) return;
  for (struct list *item = names->list.next; item != &names->list; item = item->next) {
    struct name *name = (struct name *)item;
    if (name->is_resolving || !list_empty(&name->waiting)) continue;
    free_name(names, name);
    return;
  }
}

static struct name *add_name(struct io_loop *loop, const char *host) {
  evict_name(loop->names);
  size_t host_bytes = strlen(host) + 1;
  struct name *name = xcalloc(1, sizeof *name + host_bytes);
  name->loop = loop;
  name->timer = io_timer_create(loop, on_timer, name);
  list_init(&name->link);
  list_init(&name->waiting);
  memcpy(name->host, host, host_bytes);
  loop->names->count++;
  return name;
}

bool io_name_known(struct io_loop *loop, const char *host, struct io_addresses *out) {
  if (io_address_read(host, out)) return true;
  const struct name *name = find_name(loop->names, host);
  if (name == NULL || name->known.count == 0) return false;
  *out = name->known;
  return true;
}

static struct name *use_name(struct io_loop *loop, const char *host) {
  struct name *name = find_name(loop->names, host);
  if (name == NULL) name = add_name(loop, host);
  list_remove(&name->link);
  list_push_back(&loop->names->list, &name->link);
  return name;
}

static void ask_resolver(struct name *name) {
  if (list_empty(&name->waiting) || !name->is_resolving)
    io_timer_arm(name->timer, name->known.count > 0 ? IO_NAME_FALLBACK_MS : WARN_AFTER_MS);
  if (!name->is_resolving) start_lookup_thread(name);
}

static struct io_lookup *add_lookup(struct name *name, io_lookup_done *done, void *context) {
  struct io_lookup *lookup = xcalloc(1, sizeof *lookup);
  lookup->done = done;
  lookup->context = context;
  list_push_back(&name->waiting, &lookup->link);
  return lookup;
}

struct io_lookup *io_lookup_start(struct io_loop *loop, const char *host, io_lookup_done *done, void *context) {
  struct name *name = use_name(loop, host);
  name->is_reusable = true;
  ask_resolver(name);
  return add_lookup(name, done, context);
}

struct io_lookup *io_lookup_for_connect(struct io_loop *loop, const char *host, io_lookup_done *done, void *context) {
  struct name *name = use_name(loop, host);
  if (name->is_resolving) {
    ask_resolver(name);
  } else if (name->is_reusable && io_loop_now_ms(loop) < name->fresh_until_ms) {
    io_timer_arm(name->timer, 0);
  } else {
    name->is_reusable = false;
    ask_resolver(name);
  }
  return add_lookup(name, done, context);
}

void io_lookup_cancel(struct io_lookup *lookup) {
  list_remove(&lookup->link);
  free(lookup);
}

/* ---- creating and destroying ---- */

struct io_names *io_names_create(struct io_loop *loop) {
  struct io_names *names = xcalloc(1, sizeof *names);
  list_init(&names->list);
  names->mailbox = xcalloc(1, sizeof *names->mailbox);
  names->mailbox->users = 1;
  list_init(&names->mailbox->answered);
  CHECK(pthread_mutex_init(&names->mailbox->mutex, NULL) == 0);
  uv_async_t *handle = xcalloc(1, sizeof *handle);
  CHECK(uv_async_init(io_loop_uv(loop), handle, on_results) == 0);
  handle->data = loop;
  uv_unref((uv_handle_t *)handle); /* while lookups wait, the timers keep the loop alive */
  names->mailbox->wake = handle;
  return names;
}

static void free_handle(uv_handle_t *handle) {
  free(handle);
}

void io_names_destroy(struct io_names *names) {
  struct mailbox *mailbox = names->mailbox;
  mutex_lock(&mailbox->mutex);
  uv_close((uv_handle_t *)mailbox->wake, free_handle);
  mailbox->wake = NULL;
  struct list *item;
  while ((item = list_pop_front(&mailbox->answered)) != NULL)
    free(item);
  release_mailbox(mailbox);
  while (!list_empty(&names->list)) {
    struct name *name = (struct name *)names->list.next;
    CHECK(list_empty(&name->waiting));
    free_name(names, name);
  }
  free(names);
}
