/* A hash table from numbers to numbers. Keys must not be 0, and should differ in their low bits. A table of zeros is
 * empty. Only one thread may use a table. */
#ifndef KV_SIM_TABLE_H
#define KV_SIM_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct sim_table {
  struct sim_slot {
    uint64_t key; /* 0: free */
    uint64_t value;
  } * slots;       /* owned */
  size_t capacity; /* number of slots: a power of two, or 0 */
  size_t count;
};

void sim_table_deinit(struct sim_table *table);
/* Returns the place of a key's value, which is valid until the next call. Adds a missing key with the value 0. */
uint64_t *sim_table_at(struct sim_table *table, uint64_t key);
bool sim_table_has(const struct sim_table *table, uint64_t key);

#endif
