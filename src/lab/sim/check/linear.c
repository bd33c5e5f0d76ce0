/* The calls and returns of the operations on one key form a list, ordered by time. The search moves along this list.
 * Its position consists of an element of the list, the value of the register, and the set of pending operations that
 * have taken effect.
 *
 * - A call makes an operation pending.
 * - At a return, the operation must have taken effect. If it has not, the search tries all orders of pending
 *   operations that end with this operation. The search branches only here.
 * - Operations that do not change the value (reads, a failed cas) take effect as soon as the value matches their
 *   result. This never excludes a valid order, so the search does not try anything else.
 * - Positions from which no valid order was found are remembered, and not searched again.
 *
 * A write with an unknown outcome never returns, so trying all subsets of such writes would take exponential time. Four
 * reductions avoid this. None of them changes the verdict.
 *
 * 1. Unknown writes take effect only in a chain that ends directly before an operation that needs it. An unknown write
 *    can always wait, or be left out. So a valid order stays valid without a chain that the next operation does not
 *    need, without the part of a chain before a put or delete, and without a part that returns to an earlier value.
 * 2. Unknown writes with the same effect form a group, and the search only counts how many of them it has used. After
 *    their calls, they can replace each other. Values that no operation reads or expects count as the same value.
 * 3. At first, the search may use a group any number of times. This only adds orders, so if there is none, the history
 *    is not linearizable. An order that uses no group too often is valid. Otherwise, the groups that it has overused
 *    become limited, and the search starts again. Most violations are found before any group is limited.
 * 4. A dead position is remembered with its cause: the uses of limited groups that have blocked a step after it. With
 *    at least these uses, the same steps are blocked, so the position is dead whatever else has been used. */
#include "lab/sim/check/linear.h"

#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/hash.h"
#include "lab/sim/check/table.h"

enum { WORDS = LINEAR_PENDING_MAX / 64, CAPACITY_MIN = 64, NO_SLOT = LINEAR_PENDING_MAX, NO_GROUP = INT32_MAX };

/* Every loop of the search counts its work, which bounds both time and memory. A look at one operation costs 1. */
enum {
  WORK_PER_STEP = 160, /* converts `steps_max` */
  WORK_PER_MOVE = 48,  /* for entering or leaving a position */
  WORK_PER_STORED_USE = 16,
  WORK_PER_SORTED_OP = 32,
  SMALL_SHARE = 8 /* the first attempt at all keys, and the explanation, each get an eighth of the work at most */
};

/* A set of pending operations. Each pending operation has a slot, which is a bit of this set. */
struct slots {
  uint64_t words[WORDS];
};

/* The call or the return of an operation. */
struct point {
  uint64_t time, order;
  uint32_t op;
  uint32_t slot; /* NO_SLOT if the outcome is unknown */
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

/* The call of an unknown write. */
struct unknown {
  uint64_t effect[4]; /* equal for the writes of a group */
  uint32_t point;
};

/* Unknown writes with the same effect. */
struct group {
  const struct linear_op *op;  /* the oldest write */
  const struct unknown *calls; /* oldest first */
  uint32_t count;
  uint32_t used; /* on the way to the current position */
  bool is_limited;
  bool is_overused;     /* by an order that the search has found */
  bool enables_unknown; /* an unknown cas or expire may depend on the value that the group writes */
};

/* A part of the cause of a dead position: `group` has been used at least `count` times. */
struct use {
  uint32_t group, count;
};

struct dead {
  struct position position;
  uint32_t next;                     /* 1 + the index of the next element in the same bucket, or 0 */
  uint32_t cause_first, cause_count; /* in search.dead_causes */
};

struct branch {
  struct position position;
  uint32_t next_slot, next_group; /* the next alternative */
  uint32_t group;                 /* the group whose write has led here, or NO_GROUP */
  uint32_t cause_first;           /* the cause so far is in search.causes, from this index on */
  uint32_t chain_first;           /* the cells of the chain are in search.chain, from this index on */
  bool is_in_chain;               /* only an unknown write has taken effect since the previous branch */
  bool is_chain_limited;          /* the chain has used a limited group */
};

/* A growing array. The search owns the items. */
#define ARRAY(type)                                                                                                    \
  struct {                                                                                                             \
    type *items;                                                                                                       \
    uint32_t count, capacity;                                                                                          \
  }
#define APPEND(array, item)                                                                                            \
  ((array).items = with_room((array).items, (array).count, &(array).capacity, sizeof *(array).items),                  \
   (array).items[(array).count++] = (item))

struct search {
  const struct linear_op *ops;
  ARRAY(struct point) points;
  uint32_t end; /* an order is complete when it reaches this point */
  ARRAY(struct unknown) unknowns;
  ARRAY(struct group) groups;
  uint32_t pending[LINEAR_PENDING_MAX]; /* slot -> operation, at the time of `pending_point` */
  struct slots pending_set;
  uint32_t pending_point;
  ARRAY(struct branch) branches; /* a stack, like the next two */
  ARRAY(struct use) causes;
  ARRAY(struct cell) chain; /* the cells that a chain need not reach again */
  ARRAY(struct dead) dead;  /* the positions from which no valid order was found */
  ARRAY(struct use) dead_causes;
  uint32_t *buckets; /* owned; hash of a position -> 1 + an index of `dead`, or 0 */
  uint32_t buckets_count;
  uint64_t work, work_max;
  bool is_second_attempt;       /* the key has needed more than its first share of the work */
  uint32_t furthest;            /* the last point that the search has reached */
  struct linear_report blocked; /* the operation that returns at `furthest`, and the values there */
};

static void *with_room(void *items, uint32_t count, uint32_t *capacity, size_t item_bytes) {
  if (count < *capacity) return items;
  CHECK(count < UINT32_MAX / 2);
  *capacity = count == 0 ? CAPACITY_MIN : 2 * count;
  return xrealloc(items, *capacity * item_bytes);
}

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

static bool is_conditional(const struct linear_op *op) {
  return op->kind == LINEAR_CAS || op->kind == LINEAR_EXPIRE;
}

/* Returns the state after a write that takes effect. */
static struct cell written_by(const struct linear_op *op) {
  return op->kind == LINEAR_PUT || op->kind == LINEAR_CAS ? (struct cell){op->value, op->lease} : (struct cell){0};
}

/* Returns whether an operation with a result can need a change of `cell`. An expire fits every state, but its effect
 * depends on the state. */
static bool needs_change(const struct linear_op *op, struct cell cell) {
  struct cell after;
  return op->kind == LINEAR_EXPIRE || !apply(op, cell, &after);
}

/* ---- the list of calls and returns ---- */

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
  struct point call = {.time = item->called, .order = item->call_order, .op = op, .slot = NO_SLOT};
  APPEND(search->points, call);
  if (item->outcome != LINEAR_OK) return;
  struct point response = {.time = item->returned, .order = item->return_order, .op = op, .is_return = true};
  APPEND(search->points, response);
}

/* Gives each operation with a result a slot while it is pending. Returns false if too many are pending at once. */
static bool give_slots(struct search *search, uint32_t *slot_of) {
  struct slots used = {{0}};
  for (uint32_t i = 0; i < search->points.count; i++) {
    struct point *point = &search->points.items[i];
    if (search->ops[point->op].outcome != LINEAR_OK) continue;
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

/* ---- groups of unknown writes ---- */

/* The key of a value or lease in a set. If two of them have the same key, the search only tries more than it must. */
static uint64_t set_key(uint64_t number, bool is_lease) {
  return hash64_mix(hash64_mix(1, is_lease), number) | 1;
}

static int by_effect(const void *a, const void *b) {
  const struct unknown *x = a, *y = b;
  for (size_t i = 0; i < sizeof x->effect / sizeof x->effect[0]; i++) {
    if (x->effect[i] != y->effect[i]) return x->effect[i] < y->effect[i] ? -1 : 1;
  }
  return (x->point > y->point) - (x->point < y->point);
}

/* Adds the values that operations read or expect to `named`, and the conditions of unknown writes to `awaited`. */
static void find_conditions(const struct search *search, struct sim_table *named, struct sim_table *awaited) {
  sim_table_at(named, set_key(0, false));
  for (uint32_t i = 0; i < search->end; i++) {
    const struct point *point = &search->points.items[i];
    const struct linear_op *op = &search->ops[point->op];
    if (point->is_return) continue;
    if (op->kind == LINEAR_GET) sim_table_at(named, set_key(op->saw, false));
    if (op->kind == LINEAR_CAS) sim_table_at(named, set_key(op->expected, false));
    if (op->outcome == LINEAR_UNKNOWN && is_conditional(op))
      sim_table_at(awaited, op->kind == LINEAR_CAS ? set_key(op->expected, false) : set_key(op->lease, true));
  }
}

/* Values that are not named come first, so that the search spends them before the values that a later read needs. */
static void describe_effect(struct unknown *unknown, const struct linear_op *op, const struct sim_table *named) {
  struct cell cell = written_by(op);
  bool is_named = sim_table_has(named, set_key(cell.value, false));
  unknown->effect[0] = (is_named ? 4u : 0u) + (op->kind == LINEAR_CAS ? 0u : op->kind == LINEAR_EXPIRE ? 1u : 2u);
  unknown->effect[1] = op->kind == LINEAR_CAS ? op->expected : op->kind == LINEAR_EXPIRE ? op->lease : 0;
  unknown->effect[2] = is_named ? cell.value : 0;
  unknown->effect[3] = cell.lease;
}

static void form_groups(struct search *search) {
  search->unknowns.count = search->groups.count = 0;
  for (uint32_t i = 0; i < search->end; i++) {
    if (search->points.items[i].slot == NO_SLOT) APPEND(search->unknowns, (struct unknown){.point = i});
  }
  if (search->unknowns.count == 0) return;
  struct unknown *unknowns = search->unknowns.items;
  struct sim_table named = {0}, awaited = {0};
  find_conditions(search, &named, &awaited);
  for (uint32_t i = 0; i < search->unknowns.count; i++)
    describe_effect(&unknowns[i], &search->ops[search->points.items[unknowns[i].point].op], &named);
  qsort(unknowns, search->unknowns.count, sizeof unknowns[0], by_effect);
  for (uint32_t i = 0; i < search->unknowns.count; i++) {
    if (i == 0 || memcmp(unknowns[i].effect, unknowns[i - 1].effect, sizeof unknowns[i].effect) != 0) {
      struct group group = {.op = &search->ops[search->points.items[unknowns[i].point].op], .calls = &unknowns[i]};
      struct cell cell = written_by(group.op);
      group.enables_unknown =
          sim_table_has(&awaited, set_key(cell.value, false)) || sim_table_has(&awaited, set_key(cell.lease, true));
      APPEND(search->groups, group);
    }
    search->groups.items[search->groups.count - 1].count++;
  }
  sim_table_deinit(&named);
  sim_table_deinit(&awaited);
  search->work += (uint64_t)search->unknowns.count * WORK_PER_SORTED_OP + 4 * (uint64_t)search->end;
}

/* Returns whether a group has an unused write that was called before `point`. */
static bool has_unused(const struct group *group, uint32_t point) {
  return group->used < group->count && group->calls[group->used].point < point;
}

/* ---- dead positions ---- */

static struct branch *newest_branch(const struct search *search) {
  return &search->branches.items[search->branches.count - 1];
}

static uint32_t *bucket_of(const struct search *search, const struct position *position) {
  uint64_t hash = hash64_mix((uint64_t)position->cell.lease << 32 | position->point, 0);
  hash = hash64_mix(hash, position->cell.value);
  for (int i = 0; i < WORDS; i++)
    hash = hash64_mix(hash, position->done.words[i]);
  return &search->buckets[hash & (search->buckets_count - 1)];
}

static void link_dead(struct search *search, uint32_t index) {
  uint32_t *bucket = bucket_of(search, &search->dead.items[index].position);
  search->dead.items[index].next = *bucket;
  *bucket = index + 1;
}

static void make_buckets(struct search *search, uint32_t count) {
  free(search->buckets);
  search->buckets = xcalloc(count, sizeof search->buckets[0]);
  search->buckets_count = count;
  for (uint32_t i = 0; i < search->dead.count; i++)
    link_dead(search, i);
}

/* Stores the position of the newest branch, with its cause. */
static void store_dead(struct search *search) {
  const struct branch *branch = newest_branch(search);
  struct dead dead = {.position = branch->position,
                      .cause_first = search->dead_causes.count,
                      .cause_count = search->causes.count - branch->cause_first};
  for (uint32_t i = branch->cause_first; i < search->causes.count; i++)
    APPEND(search->dead_causes, search->causes.items[i]);
  search->work += (uint64_t)dead.cause_count * WORK_PER_STORED_USE;
  if (2 * search->dead.count >= search->buckets_count) make_buckets(search, 2 * search->buckets_count);
  APPEND(search->dead, dead);
  link_dead(search, search->dead.count - 1);
}

static bool same(const struct position *a, const struct position *b) {
  return a->point == b->point && same_cell(a->cell, b->cell) && memcmp(&a->done, &b->done, sizeof a->done) == 0;
}

/* Returns the record which proves that a position is dead with the current uses of the groups, or NULL. */
static const struct dead *find_dead(struct search *search, const struct position *position) {
  for (uint32_t at = *bucket_of(search, position); at != 0; at = search->dead.items[at - 1].next) {
    const struct dead *dead = &search->dead.items[at - 1];
    search->work += WORK_PER_STORED_USE;
    if (!same(&dead->position, position)) continue;
    uint32_t met = 0;
    for (; met < dead->cause_count; met++) {
      struct use use = search->dead_causes.items[dead->cause_first + met];
      if (search->groups.items[use.group].used < use.count) break;
    }
    search->work += met;
    if (met == dead->cause_count) return dead;
  }
  return NULL;
}

/* Adds a use to the cause of the newest branch. The use was counted after a write of the group `via` (or NO_GROUP). */
static void add_cause(struct search *search, struct use use, uint32_t via) {
  if (use.group == via && --use.count == 0) return;
  for (uint32_t i = newest_branch(search)->cause_first; i < search->causes.count; i++) {
    struct use *known = &search->causes.items[i];
    search->work++;
    if (known->group != use.group) continue;
    if (known->count < use.count) known->count = use.count;
    return;
  }
  APPEND(search->causes, use);
}

/* ---- the search ---- */

static void step_pending(struct search *search, const struct point *point, bool enters) {
  search->work++;
  if (point->slot == NO_SLOT) return;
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
    const struct point *point = &search->points.items[search->pending_point++];
    step_pending(search, point, !point->is_return);
  }
  while (search->pending_point > to) {
    const struct point *point = &search->points.items[--search->pending_point];
    step_pending(search, point, point->is_return);
  }
}

/* Lets the operation in `slot` take effect if it changes nothing, and its result matches the value. */
static void absorb(struct search *search, struct position *position, uint32_t slot) {
  const struct linear_op *op = &search->ops[search->pending[slot]];
  struct cell after;
  search->work++;
  if (reads_only(op) && apply(op, position->cell, &after)) add(&position->done, slot);
}

static void change_cell(struct search *search, struct position *position, struct cell cell) {
  position->cell = cell;
  for (uint32_t slot = next_member(&search->pending_set, 0); slot != NO_SLOT;
       slot = next_member(&search->pending_set, slot + 1))
    absorb(search, position, slot);
}

/* Moves to the next return whose operation has not taken effect. Returns false at the end of the list. */
static bool advance(struct search *search, struct position *position) {
  for (; position->point < search->end; position->point++) {
    const struct point *point = &search->points.items[position->point];
    if (point->is_return && !has(&position->done, point->slot)) return true;
    move_pending(search, position->point + 1);
    if (point->is_return)
      take_out(&position->done, point->slot);
    else if (point->slot != NO_SLOT)
      absorb(search, position, point->slot);
  }
  return false;
}

static bool has_state(const struct linear_report *report, uint64_t value) {
  for (size_t i = 0; i < report->states_count; i++) {
    if (report->states[i] == value) return true;
  }
  return false;
}

static void note_state(struct search *search, const struct position *position) {
  struct linear_report *report = &search->blocked;
  if (position->point < search->furthest) return;
  if (position->point > search->furthest || report->states_count == 0) {
    search->furthest = position->point;
    report->op = search->points.items[position->point].op;
    report->states_count = 0;
  }
  if (report->states_count < LINEAR_STATES_MAX && !has_state(report, position->cell.value))
    report->states[report->states_count++] = position->cell.value;
}

static void push(struct search *search, const struct position *position, uint32_t group, bool is_in_chain) {
  struct branch branch = {.position = *position,
                          .group = group,
                          .cause_first = search->causes.count,
                          .chain_first = search->chain.count,
                          .is_in_chain = is_in_chain};
  if (is_in_chain) {
    branch.chain_first = newest_branch(search)->chain_first;
    branch.is_chain_limited = newest_branch(search)->is_chain_limited || search->groups.items[group].is_limited;
  } else {
    note_state(search, position);
  }
  APPEND(search->chain, position->cell);
  APPEND(search->branches, branch);
}

/* Leaves the newest branch, whose alternatives have all failed, and passes its cause on to the previous branch. A
 * position inside a chain is not stored, because only some of its alternatives were tried. If the chain has reached its
 * cell without a limited group, no other way to this cell is better, so the cell stays in `chain`. */
static void pop(struct search *search) {
  const struct branch *branch = newest_branch(search);
  if (!branch->is_in_chain) {
    store_dead(search);
    search->chain.count = branch->chain_first;
  } else if (branch->is_chain_limited) {
    search->chain.count--;
  }
  if (branch->group != NO_GROUP) search->groups.items[branch->group].used--;
  uint32_t causes_end = search->causes.count;
  search->causes.count = branch->cause_first;
  if (--search->branches.count == 0) return;
  for (uint32_t i = branch->cause_first; i < causes_end; i++)
    add_cause(search, search->causes.items[i], branch->group);
}

/* Sets *to to the next alternative in which an operation with a result takes effect. The returning operation is the
 * first one. Returns false after the last alternative. */
static bool next_known(struct search *search, struct branch *branch, struct position *to) {
  const struct position *from = &branch->position;
  uint32_t due = search->points.items[from->point].slot;
  while (branch->next_slot <= LINEAR_PENDING_MAX) {
    bool is_first = branch->next_slot == 0;
    uint32_t slot = is_first ? due : next_member(&search->pending_set, branch->next_slot - 1);
    branch->next_slot = is_first ? 1 : slot + 2;
    search->work++;
    if (slot == NO_SLOT || (slot == due && !is_first) || has(&from->done, slot)) continue;
    const struct linear_op *op = &search->ops[search->pending[slot]];
    struct cell after;
    if (!apply(op, from->cell, &after)) continue;
    if (branch->is_in_chain && !needs_change(op, branch[-1].position.cell)) continue;
    *to = *from;
    add(&to->done, slot);
    change_cell(search, to, after);
    return true;
  }
  return false;
}

static bool chain_has(struct search *search, const struct branch *branch, struct cell cell) {
  for (uint32_t i = branch->chain_first; i < search->chain.count; i++) {
    search->work++;
    if (same_cell(search->chain.items[i], cell)) return true;
  }
  return false;
}

/* Sets *to to the next alternative in which an unknown write takes effect. Returns its group, or NO_GROUP after the
 * last alternative. */
static uint32_t next_unknown(struct search *search, struct branch *branch, struct position *to) {
  if (branch->next_group == search->groups.count) return NO_GROUP;
  const struct position *from = &branch->position;
  const struct linear_op *waiting[LINEAR_PENDING_MAX];
  uint32_t waiting_count = 0;
  for (uint32_t slot = next_member(&search->pending_set, 0); slot != NO_SLOT;
       slot = next_member(&search->pending_set, slot + 1)) {
    const struct linear_op *op = &search->ops[search->pending[slot]];
    search->work++;
    if (!has(&from->done, slot) && needs_change(op, from->cell)) waiting[waiting_count++] = op;
  }
  while (waiting_count > 0 && branch->next_group < search->groups.count) {
    uint32_t number = branch->next_group++;
    const struct group *group = &search->groups.items[number];
    struct cell after, ignored;
    search->work++;
    if (group->calls[0].point > from->point || (branch->is_in_chain && !is_conditional(group->op))) continue;
    if (!apply(group->op, from->cell, &after) || same_cell(after, from->cell)) continue;
    bool is_needed = group->enables_unknown;
    for (uint32_t i = 0; i < waiting_count && !is_needed; i++, search->work++)
      is_needed = apply(waiting[i], after, &ignored);
    if (!is_needed || chain_has(search, branch, after)) continue;
    if (group->is_limited && !has_unused(group, from->point)) {
      add_cause(search, (struct use){number, group->used}, NO_GROUP);
      continue;
    }
    *to = *from;
    change_cell(search, to, after);
    return number;
  }
  return NO_GROUP;
}

/* Tries the next alternative of the newest branch, or leaves the branch. Returns true if the order is complete; the
 * last branch then stands for the end of the list. */
static bool step(struct search *search) {
  struct branch *branch = newest_branch(search);
  struct position position;
  uint32_t group = NO_GROUP;
  search->work += WORK_PER_MOVE;
  move_pending(search, branch->position.point);
  if (!next_known(search, branch, &position)) {
    group = next_unknown(search, branch, &position);
    if (group == NO_GROUP) {
      pop(search);
      return false;
    }
    search->groups.items[group].used++;
    if (memcmp(&position.done, &branch->position.done, sizeof position.done) == 0) {
      push(search, &position, group, true);
      return false;
    }
  }
  if (!advance(search, &position)) {
    APPEND(search->branches, (struct branch){.group = group});
    return true;
  }
  const struct dead *dead = find_dead(search, &position);
  if (dead == NULL) {
    push(search, &position, group, false);
    return false;
  }
  for (uint32_t i = 0; i < dead->cause_count; i++)
    add_cause(search, search->dead_causes.items[dead->cause_first + i], group);
  if (group != NO_GROUP) search->groups.items[group].used--;
  return false;
}

/* Searches for an order that may overuse the groups that are not limited. */
static enum linear_verdict find_order(struct search *search) {
  search->branches.count = search->causes.count = search->chain.count = 0;
  search->dead.count = search->dead_causes.count = 0;
  make_buckets(search, CAPACITY_MIN);
  search->pending_set = (struct slots){{0}};
  search->pending_point = search->furthest = 0;
  search->blocked.states_count = 0;
  for (uint32_t i = 0; i < search->groups.count; i++)
    search->groups.items[i].used = 0;
  struct position position = {0};
  if (!advance(search, &position)) return LINEAR_PASS;
  push(search, &position, NO_GROUP, false);
  while (search->branches.count > 0) {
    if (search->work >= search->work_max) return LINEAR_UNDECIDED;
    if (step(search)) return LINEAR_PASS;
  }
  return LINEAR_VIOLATED;
}

/* Marks the groups that the complete order has overused. Returns false if there are none. */
static bool mark_overused(struct search *search) {
  bool has_overused = false;
  for (uint32_t i = search->branches.count; i > 1; i--) {
    const struct branch *branch = &search->branches.items[i - 1];
    if (branch->group == NO_GROUP) continue;
    struct group *group = &search->groups.items[branch->group];
    group->used--;
    if (!has_unused(group, branch[-1].position.point)) has_overused = group->is_overused = true;
  }
  return has_overused;
}

/* Returns true if there is no order when a single overused group is limited. This finds a write that has taken effect
 * twice, without the cost of counting the other groups. */
static bool fails_with_one_limit(struct search *search) {
  for (uint32_t i = 0; i < search->groups.count && search->work < search->work_max; i++) {
    struct group *group = &search->groups.items[i];
    if (!group->is_overused) continue;
    group->is_limited = true;
    if (find_order(search) == LINEAR_VIOLATED) return true;
    group->is_limited = false;
  }
  return false;
}

/* Decides whether a valid order reaches the point `end`. */
static enum linear_verdict decide(struct search *search, uint32_t end) {
  search->end = end;
  form_groups(search);
  for (bool is_first = true;; is_first = false) {
    enum linear_verdict verdict = find_order(search);
    if (verdict != LINEAR_PASS || !mark_overused(search)) return verdict;
    if (is_first && search->is_second_attempt && fails_with_one_limit(search)) return LINEAR_VIOLATED;
    for (uint32_t i = 0; i < search->groups.count; i++)
      search->groups.items[i].is_limited = search->groups.items[i].is_overused;
  }
}

/* ---- the explanation ---- */

/* Adds a value to the report, unless `probe`, the read that returns at `point`, cannot have seen it. */
static void add_if_possible(struct search *search, struct linear_op *probe, uint32_t point, uint64_t value,
                            struct linear_report *report) {
  if (report->states_count == LINEAR_STATES_MAX || has_state(report, value)) return;
  probe->saw = value;
  if (search->work >= search->work_max || decide(search, point + 1) != LINEAR_VIOLATED)
    report->states[report->states_count++] = value;
}

/* Reports the first operation that no order explains. The failed search may have passed that operation by overusing a
 * group, and has skipped the values of needless unknown writes. So further searches find both. */
static void explain(struct search *search, size_t ops_count, struct linear_report *report) {
  *report = search->blocked;
  if (search->groups.count == 0) return;
  uint32_t point = search->furthest;
  while (decide(search, point) == LINEAR_VIOLATED) {
    point = search->furthest;
    *report = search->blocked;
  }
  const struct linear_op *history = search->ops;
  struct linear_op *copy = memcpy(xmalloc(ops_count * sizeof *copy), history, ops_count * sizeof *copy);
  struct linear_op *probe = &copy[report->op];
  probe->kind = LINEAR_GET;
  search->ops = copy;
  struct linear_report possible = {.op = report->op};
  for (size_t i = 0; i < report->states_count; i++)
    add_if_possible(search, probe, point, report->states[i], &possible);
  for (uint32_t i = point; i-- > 0;) {
    const struct point *call = &search->points.items[i];
    if (call->slot == NO_SLOT) add_if_possible(search, probe, point, written_by(&copy[call->op]).value, &possible);
  }
  if (possible.states_count > 0) *report = possible;
  search->ops = history;
  free(copy);
}

/* ---- keys ---- */

struct keyed {
  uint32_t key;
  uint32_t op;
};

static int by_key(const void *a, const void *b) {
  const struct keyed *x = a, *y = b;
  if (x->key != y->key) return x->key < y->key ? -1 : 1;
  return (x->op > y->op) - (x->op < y->op);
}

/* The operations that are still to be checked, ordered by key. */
struct open_keys {
  struct keyed *ops; /* owned */
  size_t ops_count;
  size_t keys_count; /* set by check_keys */
  uint32_t *slot_of; /* owned; operation -> slot */
};

static enum linear_verdict check_key(struct search *search, const struct keyed *keyed, size_t count,
                                     uint32_t *slot_of) {
  search->points.count = 0;
  for (size_t i = 0; i < count; i++)
    add_points(search, keyed[i].op);
  if (search->points.count == 0) return LINEAR_PASS;
  qsort(search->points.items, search->points.count, sizeof search->points.items[0], by_time);
  if (!give_slots(search, slot_of)) return LINEAR_UNDECIDED;
  return decide(search, search->points.count);
}

/* Checks the open keys until the work reaches `work_max`, and keeps the undecided ones open. Each key gets a share of
 * the remaining work, so that a hard key cannot hide a violation on another key. In the first attempt, the share grows
 * with the number of operations; in the second, the shares are equal. */
static enum linear_verdict check_keys(struct search *search, struct open_keys *open, uint64_t work_max) {
  struct keyed *keyed = open->ops;
  size_t count = open->ops_count, keys_left = open->keys_count;
  open->ops_count = open->keys_count = 0;
  for (size_t first = 0, end; first < count; first = end) {
    for (end = first; end < count && keyed[end].key == keyed[first].key; end++) {
    }
    uint64_t left = work_max > search->work ? work_max - search->work : 0;
    uint64_t share = search->is_second_attempt ? left / keys_left-- : left / (count - first) * (end - first);
    search->work_max = search->work + share;
    enum linear_verdict verdict = check_key(search, keyed + first, end - first, open->slot_of);
    if (verdict == LINEAR_VIOLATED) return verdict;
    if (verdict == LINEAR_PASS) continue;
    memmove(keyed + open->ops_count, keyed + first, (end - first) * sizeof keyed[0]);
    open->ops_count += end - first;
    open->keys_count++;
  }
  return open->keys_count == 0 ? LINEAR_PASS : LINEAR_UNDECIDED;
}

static void search_deinit(struct search *search) {
  free(search->points.items);
  free(search->unknowns.items);
  free(search->groups.items);
  free(search->branches.items);
  free(search->causes.items);
  free(search->chain.items);
  free(search->dead.items);
  free(search->dead_causes.items);
  free(search->buckets);
}

enum linear_verdict linear_check(const struct linear_op *ops, size_t ops_count, uint64_t steps_max,
                                 struct linear_report *report) {
  CHECK(ops_count < UINT32_MAX / 4);
  *report = (struct linear_report){0};
  if (ops_count == 0) return LINEAR_PASS;
  struct open_keys open = {.ops = xmalloc(ops_count * sizeof open.ops[0]),
                           .ops_count = ops_count,
                           .slot_of = xcalloc(ops_count, sizeof open.slot_of[0])};
  for (size_t i = 0; i < ops_count; i++)
    open.ops[i] = (struct keyed){ops[i].key, (uint32_t)i};
  qsort(open.ops, ops_count, sizeof open.ops[0], by_key);
  struct search search = {.ops = ops};
  uint64_t work_max = steps_max < UINT64_MAX / 2 / WORK_PER_STEP ? steps_max * WORK_PER_STEP : UINT64_MAX / 2;
  enum linear_verdict verdict = check_keys(&search, &open, work_max / SMALL_SHARE);
  if (verdict == LINEAR_UNDECIDED) {
    search.is_second_attempt = true;
    verdict = check_keys(&search, &open, work_max);
  }
  if (verdict == LINEAR_VIOLATED) {
    search.work_max = search.work + work_max / SMALL_SHARE;
    explain(&search, ops_count, report);
  }
  report->steps = search.work / WORK_PER_STEP;
  search_deinit(&search);
  free(open.slot_of);
  free(open.ops);
  return verdict;
}
