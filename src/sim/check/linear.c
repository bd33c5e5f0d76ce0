/* The calls and returns of the operations on one key form a list, ordered by time. The search moves along this list.
 * Its state consists of an element of the list, the value of the register, and the set of pending operations that have
 * taken effect.
 *
 * - A call makes an operation pending.
 * - At a return, the operation must have taken effect. If it has not, the search tries all orders of pending
 *   operations that end with this operation. The search branches only here.
 * - Operations that do not change the value (reads, a failed cas) take effect as soon as the value matches their
 *   result. This never excludes a valid order, so the search does not try anything else.
 * - States from which no valid order was found are remembered, and not searched again. */
#include "sim/check/linear.h"

#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/hash.h"

enum { WORDS = LINEAR_PENDING_MAX / 64, TABLE_CAPACITY_MIN = 1024 };

/* A set of pending operations. Each pending operation has a slot, which is a bit of this set. */
struct slots {
  uint64_t words[WORDS];
};

/* The call or the return of an operation. */
struct point {
  uint64_t time, order;
  uint32_t op;
  uint32_t slot;
  bool is_return;
};

/* The state of a key. */
struct cell {
  uint64_t value;
  uint32_t lease;
};

struct position {
  uint32_t point;
  struct cell cell;
  struct slots done; /* pending operations that have taken effect */
};

struct branch {
  struct position position;
  uint32_t next_slot;
};

struct search {
  const struct linear_op *ops;
  struct point *points; /* owned */
  uint32_t points_count;
  uint32_t pending[LINEAR_PENDING_MAX]; /* slot -> operation, at the time of `pending_point` */
  struct slots pending_set;
  uint32_t pending_point;
  struct branch *branches; /* owned stack */
  size_t branches_count, branches_capacity;
  /* owned; hash set of the positions from which no valid order was found; `point` is UINT32_MAX in a free element */
  struct position *dead;
  size_t dead_count, dead_capacity;
  uint64_t steps_left;
  uint32_t furthest;
  struct linear_report *report;
};

static bool has(const struct slots *set, uint32_t slot) {
  return set->words[slot / 64] >> (slot % 64) & 1;
}

static void add(struct slots *set, uint32_t slot) {
  set->words[slot / 64] |= UINT64_C(1) << (slot % 64);
}

static void take_out(struct slots *set, uint32_t slot) {
  set->words[slot / 64] &= ~(UINT64_C(1) << (slot % 64));
}

static uint32_t next_member(const struct slots *set, uint32_t slot) {
  while (slot < LINEAR_PENDING_MAX) {
    uint64_t rest = set->words[slot / 64] >> (slot % 64);
    if (rest != 0) return slot + (uint32_t)__builtin_ctzll(rest);
    slot = (slot / 64 + 1) * 64;
  }
  return LINEAR_PENDING_MAX;
}

/* ---- the effect of operations ---- */

static bool same_cell(struct cell a, struct cell b) {
  return a.value == b.value && a.lease == b.lease;
}

/* Computes the state after the operation. Returns false if the recorded result contradicts `cell`. */
static bool apply(const struct linear_op *op, struct cell cell, struct cell *after) {
  bool known = op->outcome == LINEAR_OK;
  *after = cell;
  switch (op->kind) {
  case LINEAR_GET:
    return !known || op->saw == cell.value;
  case LINEAR_PUT:
    *after = (struct cell){op->value, op->lease};
    return true;
  case LINEAR_CAS:
    if (cell.value == op->expected) *after = (struct cell){op->value, op->lease};
    return !known || op->saw == (cell.value == op->expected);
  case LINEAR_DELETE:
    *after = (struct cell){0};
    return !known || op->saw == (cell.value != 0);
  case LINEAR_EXPIRE:
    if (cell.lease == op->lease) *after = (struct cell){0};
    return true;
  }
  return false;
}

/* Returns true if the recorded result shows that the operation changed nothing. */
static bool reads_only(const struct linear_op *op) {
  if (op->outcome != LINEAR_OK) return false;
  return op->kind == LINEAR_GET || ((op->kind == LINEAR_CAS || op->kind == LINEAR_DELETE) && op->saw == 0);
}

/* Orders points as they happened. If that is unknown, calls come before returns, so that the operations overlap. */
static int by_time(const void *a, const void *b) {
  const struct point *x = a, *y = b;
  if (x->time != y->time) return x->time < y->time ? -1 : 1;
  if (x->order != y->order) return x->order < y->order ? -1 : 1;
  if (x->is_return != y->is_return) return x->is_return ? 1 : -1;
  return (x->op > y->op) - (x->op < y->op);
}

static void add_points(struct search *search, uint32_t op) {
  const struct linear_op *item = &search->ops[op];
  if (item->outcome == LINEAR_FAIL || (item->outcome == LINEAR_UNKNOWN && item->kind == LINEAR_GET)) return;
  search->points[search->points_count++] = (struct point){.time = item->called, .order = item->call_order, .op = op};
  if (item->outcome != LINEAR_OK) return;
  search->points[search->points_count++] =
      (struct point){.time = item->returned, .order = item->return_order, .op = op, .is_return = true};
}

/* Gives each operation a slot while it is pending. Returns false if too many operations are pending at once. */
static bool give_slots(struct search *search, uint32_t *slot_of) {
  struct slots used = {{0}};
  for (uint32_t i = 0; i < search->points_count; i++) {
    struct point *point = &search->points[i];
    if (point->is_return) {
      point->slot = slot_of[point->op];
      take_out(&used, point->slot);
      continue;
    }
    uint32_t slot = 0;
    while (slot < LINEAR_PENDING_MAX && has(&used, slot))
      slot++;
    if (slot == LINEAR_PENDING_MAX) return false;
    add(&used, slot);
    point->slot = slot_of[point->op] = slot;
  }
  return true;
}

static bool same(const struct position *a, const struct position *b) {
  return a->point == b->point && same_cell(a->cell, b->cell) && memcmp(&a->done, &b->done, sizeof a->done) == 0;
}

static struct position *dead_slot(const struct position *dead, size_t capacity, const struct position *position) {
  uint64_t hash = hash64_mix(hash64_mix(position->cell.lease, position->point), position->cell.value);
  for (int i = 0; i < WORDS; i++)
    hash = hash64_mix(hash, position->done.words[i]);
  size_t slot = (size_t)hash & (capacity - 1);
  while (dead[slot].point != UINT32_MAX && !same(&dead[slot], position))
    slot = (slot + 1) & (capacity - 1);
  return (struct position *)&dead[slot];
}

static void grow_dead(struct search *search) {
  size_t capacity = search->dead_capacity == 0 ? TABLE_CAPACITY_MIN : 2 * search->dead_capacity;
  struct position *larger = xmalloc(capacity * sizeof *larger);
  for (size_t i = 0; i < capacity; i++)
    larger[i].point = UINT32_MAX;
  for (size_t i = 0; i < search->dead_capacity; i++) {
    if (search->dead[i].point != UINT32_MAX) *dead_slot(larger, capacity, &search->dead[i]) = search->dead[i];
  }
  free(search->dead);
  search->dead = larger;
  search->dead_capacity = capacity;
}

/* Returns true if the search has visited this position before. If it has not, stores the position. */
static bool been_here(struct search *search, const struct position *position) {
  if (2 * search->dead_count >= search->dead_capacity) grow_dead(search);
  struct position *slot = dead_slot(search->dead, search->dead_capacity, position);
  if (slot->point != UINT32_MAX) return true;
  *slot = *position;
  search->dead_count++;
  return false;
}

/* ---- the search ---- */

static void step_pending(struct search *search, const struct point *point, bool enters) {
  if (enters) {
    search->pending[point->slot] = point->op;
    add(&search->pending_set, point->slot);
  } else {
    take_out(&search->pending_set, point->slot);
  }
}

/* Updates `pending` and `pending_set` to the time just before the point `to`. */
static void move_pending(struct search *search, uint32_t to) {
  while (search->pending_point < to) {
    const struct point *point = &search->points[search->pending_point++];
    step_pending(search, point, !point->is_return);
  }
  while (search->pending_point > to) {
    const struct point *point = &search->points[--search->pending_point];
    step_pending(search, point, point->is_return);
  }
}

/* Lets pending operations that change nothing take effect, if their result matches the value. */
static void absorb(const struct search *search, struct position *position) {
  for (uint32_t slot = next_member(&search->pending_set, 0); slot < LINEAR_PENDING_MAX;
       slot = next_member(&search->pending_set, slot + 1)) {
    const struct linear_op *op = &search->ops[search->pending[slot]];
    struct cell after;
    if (reads_only(op) && apply(op, position->cell, &after)) add(&position->done, slot);
  }
}

/* Moves to the next return whose operation has not taken effect. Returns false at the end of the list. */
static bool advance(struct search *search, struct position *position) {
  for (; position->point < search->points_count; position->point++) {
    const struct point *point = &search->points[position->point];
    move_pending(search, position->point);
    if (point->is_return) {
      if (!has(&position->done, point->slot)) return true;
      take_out(&position->done, point->slot);
    } else {
      move_pending(search, position->point + 1);
      absorb(search, position);
    }
  }
  return false;
}

static void note_state(struct search *search, const struct position *position) {
  struct linear_report *report = search->report;
  if (position->point < search->furthest) return;
  if (position->point > search->furthest || report->states_count == 0) {
    search->furthest = position->point;
    report->op = search->points[position->point].op;
    report->states_count = 0;
  }
  for (size_t i = 0; i < report->states_count; i++) {
    if (report->states[i] == position->cell.value) return;
  }
  if (report->states_count < LINEAR_STATES_MAX) report->states[report->states_count++] = position->cell.value;
}

static void push(struct search *search, const struct position *position) {
  note_state(search, position);
  if (search->branches_count == search->branches_capacity) {
    search->branches_capacity = search->branches_capacity == 0 ? 64 : 2 * search->branches_capacity;
    search->branches = xrealloc(search->branches, search->branches_capacity * sizeof search->branches[0]);
  }
  search->branches[search->branches_count++] = (struct branch){*position, 0};
}

/* Lets the pending operation in `slot` take effect. Returns false if:
 * - the operation has already taken effect;
 * - its result does not match the value;
 * - its outcome is unknown, and it would change nothing. */
static bool take_effect(const struct search *search, const struct position *from, uint32_t slot, struct position *to) {
  const struct linear_op *op = &search->ops[search->pending[slot]];
  struct cell after;
  if (has(&from->done, slot) || !apply(op, from->cell, &after)) return false;
  if (same_cell(after, from->cell) && op->outcome == LINEAR_UNKNOWN) return false;
  *to = *from;
  to->cell = after;
  add(&to->done, slot);
  absorb(search, to);
  return true;
}

/* Sets *to to the next alternative at the newest branch. The first alternative is that the returning operation takes
 * effect. In each further alternative, another pending operation takes effect. Returns false after the last
 * alternative. */
static bool next_choice(struct search *search, struct position *to) {
  struct branch *branch = &search->branches[search->branches_count - 1];
  move_pending(search, branch->position.point);
  uint32_t due = search->points[branch->position.point].slot;
  while (branch->next_slot <= LINEAR_PENDING_MAX) {
    uint32_t slot = due;
    if (branch->next_slot > 0) slot = next_member(&search->pending_set, branch->next_slot - 1);
    branch->next_slot = branch->next_slot == 0 ? 1 : slot + 2;
    if (slot == LINEAR_PENDING_MAX) return false;
    if (slot == due && branch->next_slot > 1) continue;
    if (take_effect(search, &branch->position, slot, to)) return true;
  }
  return false;
}

static enum linear_verdict run(struct search *search) {
  struct position position = {0};
  if (!advance(search, &position)) return LINEAR_PASS;
  push(search, &position);
  while (search->branches_count > 0) {
    if (search->steps_left == 0) return LINEAR_UNDECIDED;
    search->steps_left--;
    if (!next_choice(search, &position)) {
      search->branches_count--;
      continue;
    }
    if (!advance(search, &position)) return LINEAR_PASS;
    if (!been_here(search, &position)) push(search, &position);
  }
  return LINEAR_VIOLATED;
}

struct keyed {
  uint32_t key;
  uint32_t op;
};

static int by_key(const void *a, const void *b) {
  const struct keyed *x = a, *y = b;
  if (x->key != y->key) return x->key < y->key ? -1 : 1;
  return (x->op > y->op) - (x->op < y->op);
}

static enum linear_verdict check_key(struct search *search, const struct keyed *keyed, size_t count,
                                     uint32_t *slot_of) {
  search->points_count = 0;
  search->branches_count = 0;
  search->pending_set = (struct slots){{0}};
  search->pending_point = 0;
  search->furthest = 0;
  search->report->states_count = 0;
  search->dead_count = 0;
  for (size_t i = 0; i < search->dead_capacity; i++)
    search->dead[i].point = UINT32_MAX;
  for (size_t i = 0; i < count; i++)
    add_points(search, keyed[i].op);
  qsort(search->points, search->points_count, sizeof search->points[0], by_time);
  if (!give_slots(search, slot_of)) return LINEAR_UNDECIDED;
  return run(search);
}

static enum linear_verdict check_keys(struct search *search, const struct keyed *keyed, size_t count,
                                      uint32_t *slot_of) {
  enum linear_verdict verdict = LINEAR_PASS;
  for (size_t first = 0, end; first < count; first = end) {
    for (end = first; end < count && keyed[end].key == keyed[first].key; end++) {
    }
    enum linear_verdict one = check_key(search, keyed + first, end - first, slot_of);
    if (one == LINEAR_VIOLATED) return one;
    if (one == LINEAR_UNDECIDED) verdict = one;
  }
  return verdict;
}

enum linear_verdict linear_check(const struct linear_op *ops, size_t ops_count, uint64_t steps_max,
                                 struct linear_report *report) {
  CHECK(ops_count < UINT32_MAX / 2);
  *report = (struct linear_report){0};
  if (ops_count == 0) return LINEAR_PASS;
  struct keyed *keyed = xmalloc(ops_count * sizeof *keyed);
  for (size_t i = 0; i < ops_count; i++)
    keyed[i] = (struct keyed){ops[i].key, (uint32_t)i};
  qsort(keyed, ops_count, sizeof *keyed, by_key);
  uint32_t *slot_of = xmalloc(ops_count * sizeof *slot_of);
  struct search search = {.ops = ops, .steps_left = steps_max, .report = report};
  search.points = xmalloc(2 * ops_count * sizeof search.points[0]);
  enum linear_verdict verdict = check_keys(&search, keyed, ops_count, slot_of);
  report->steps = steps_max - search.steps_left;
  free(search.points);
  free(search.branches);
  free(search.dead);
  free(slot_of);
  free(keyed);
  return verdict;
}
