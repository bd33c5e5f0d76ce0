#include "httpapi/access/activity.h"

#include "base/check.h"
#include "base/hash.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
  BUCKETS = 1024,
  MINUTE_MS = 60000,
  REQUEST_BYTES = 1024 /* for the order of the list, so many written bytes weigh as much as a request */
};

struct activity {
  uint64_t seed;
  size_t count, idle_count;
  struct list idle; /* the records without a holder, least recently used first */
  struct list buckets[BUCKETS];
};

struct activity *activity_create(uint64_t seed) {
  struct activity *table = xcalloc(1, sizeof *table);
  table->seed = seed;
  list_init(&table->idle);
  for (size_t i = 0; i < BUCKETS; i++)
    list_init(&table->buckets[i]);
  return table;
}

static void keep_idle(struct activity *table, size_t count) {
  for (; table->idle_count > count; table->idle_count--, table->count--) {
    struct client_activity *oldest = CONTAINER_OF(list_pop_front(&table->idle), struct client_activity, idle_link);
    list_remove(&oldest->bucket_link);
    free(oldest);
  }
}

void activity_destroy(struct activity *table) {
  keep_idle(table, 0);
  CHECK(table->count == 0);
  free(table);
}

struct client_activity *activity_find(struct activity *table, struct bytes token, struct bytes address) {
  if (token.len > NODE_ID_BYTES_MAX) token.len = NODE_ID_BYTES_MAX;
  if (address.len >= HTTP_ADDRESS_CHARS) address.len = HTTP_ADDRESS_CHARS - 1;
  struct list *bucket = &table->buckets[hash64_of(token, hash64_of(address, table->seed)) % BUCKETS];
  for (struct list *link = bucket->next; link != bucket; link = link->next) {
    struct client_activity *known = CONTAINER_OF(link, struct client_activity, bucket_link);
    if (bytes_equal(address, bytes_of(known->address)) && bytes_equal(token, bytes_of(known->token))) return known;
  }
  struct client_activity *client = xcalloc(1, sizeof *client);
  client->table = table;
  client->token_bytes = (uint32_t)token.len;
  if (token.len > 0) memcpy(client->token, token.data, token.len);
  if (address.len > 0) memcpy(client->address, address.data, address.len);
  list_init(&client->idle_link);
  list_push_back(bucket, &client->bucket_link);
  table->count++;
  return client;
}

struct client_activity *activity_hold(struct client_activity *client, enum activity_holder holder) {
  if (client == NULL) return NULL;
  client->holders[holder]++;
  if (!list_empty(&client->idle_link)) {
    list_remove(&client->idle_link);
    client->table->idle_count--;
  }
  return client;
}

void activity_release(struct client_activity *client, enum activity_holder holder) {
  if (client == NULL) return;
  client->holders[holder]--;
  for (size_t i = 0; i < ACTIVITY_HOLDERS; i++)
    if (client->holders[i] > 0) return;
  list_push_back(&client->table->idle, &client->idle_link);
  client->table->idle_count++;
  keep_idle(client->table, ACTIVITY_IDLE_MAX);
}

struct activity_counts *activity_counts(struct client_activity *client, uint64_t now_ms) {
  uint64_t minute = now_ms / MINUTE_MS;
  if (minute > client->minute + ACTIVITY_MINUTES) client->minute = minute - ACTIVITY_MINUTES;
  while (client->minute < minute)
    client->minutes[++client->minute % ACTIVITY_MINUTES] = (struct activity_counts){0};
  return &client->minutes[minute % ACTIVITY_MINUTES];
}

bool activity_note_poll(struct client_activity *client, uint64_t now_ms, uint64_t interval_ms) {
  if (client == NULL) return true;
  if (now_ms < client->next_poll_ms) return false;
  client->next_poll_ms = now_ms + interval_ms;
  return true;
}

/* ---- the list ---- */

struct row {
  const struct client_activity *client;
  struct activity_counts sum;
  uint64_t load;
};

static struct row row_of(struct client_activity *client, uint64_t now_ms) {
  struct row row = {.client = client};
  activity_counts(client, now_ms);
  for (size_t i = 0; i < ACTIVITY_MINUTES; i++) {
    row.sum.requests += client->minutes[i].requests;
    row.sum.refused += client->minutes[i].refused;
    row.sum.written_bytes += client->minutes[i].written_bytes;
  }
  row.load = row.sum.requests + row.sum.written_bytes / REQUEST_BYTES + client->holders[HOLDER_CONNECTION] +
             client->holders[HOLDER_WATCH];
  return row;
}

static int busiest_first(const void *first, const void *second) {
  const struct row *a = first, *b = second;
  if (a->load != b->load) return a->load > b->load ? -1 : 1;
  int order = strcmp(a->client->token, b->client->token);
  return order != 0 ? order : strcmp(a->client->address, b->client->address);
}

void activity_append_json(struct activity *table, uint64_t now_ms, struct buffer *out) {
  struct row *rows = xcalloc(table->count + 1, sizeof *rows);
  size_t count = 0;
  for (struct list *bucket = table->buckets; bucket < table->buckets + BUCKETS; bucket++) {
    for (struct list *link = bucket->next; link != bucket; link = link->next) {
      rows[count] = row_of(CONTAINER_OF(link, struct client_activity, bucket_link), now_ms);
      if (rows[count].load > 0) count++;
    }
  }
  qsort(rows, count, sizeof *rows, busiest_first);
  buffer_append_text(out, "\"clients\":[");
  for (size_t i = 0; i < count && i < ACTIVITY_LISTED_MAX; i++) {
    const struct row *row = &rows[i];
    buffer_append_text(out, i == 0 ? "{\"token\":" : ",{\"token\":");
    json_write_string(out, bytes_of(row->client->token));
    buffer_append_text(out, ",\"address\":");
    json_write_string(out, bytes_of(row->client->address));
    buffer_append_format(out,
                         ",\"connections\":%" PRIu32 ",\"watches\":%" PRIu32 ",\"requests\":%" PRIu64
                         ",\"refused\":%" PRIu64 ",\"written_bytes\":%" PRIu64 ",\"load\":%" PRIu64 "}",
                         row->client->holders[HOLDER_CONNECTION], row->client->holders[HOLDER_WATCH], row->sum.requests,
                         row->sum.refused, row->sum.written_bytes, row->load);
  }
  buffer_append_format(out, "],\"more\":%s", count > ACTIVITY_LISTED_MAX ? "true" : "false");
  free(rows);
}
