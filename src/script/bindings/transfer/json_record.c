#include "script/bindings/transfer/json_record.h"

#include "script/bindings/lua_values.h"
#include "script/bindings/parts/lua_jsonreader.h"

/* HISTORY: the fields in which kvserver, Consul and etcd describe the past of a key. An import begins a new history. */
enum role { USED, NAME, HISTORY, LEASE, MISSPELLED };

#define FIELD(name, role)                                                                                              \
  { name, sizeof(name) - 1, role }
static const struct field {
  const char *name;
  size_t name_bytes;
  enum role role;
} fields[] = {
    FIELD("key", USED),
    FIELD("value", USED),
    FIELD("value_base64", USED),
    FIELD("flags", USED),
    FIELD("ttl_ms", USED),
    FIELD("name", NAME),
    FIELD("created", HISTORY),
    FIELD("modified", HISTORY),
    FIELD("createindex", HISTORY),
    FIELD("modifyindex", HISTORY),
    FIELD("lockindex", HISTORY),
    FIELD("create_revision", HISTORY),
    FIELD("mod_revision", HISTORY),
    FIELD("version", HISTORY),
    FIELD("lease", LEASE),
    FIELD("expires_in_ms", LEASE),
    FIELD("session", LEASE),
    FIELD("ttl", MISSPELLED),
    FIELD("tll", MISSPELLED),
    FIELD("ttlms", MISSPELLED),
};
enum { FIELD_KEY, FIELD_VALUE, FIELD_VALUE_BASE64, FIELD_NAME = 5, FIELD_UNKNOWN = sizeof fields / sizeof *fields };
enum { FIELDS_EXPECTED = 3 };

/* The places on the Lua stack, counted from `base`. SLOT_NAME has the current name, unless `fields` spells it.
 * SLOT_NAMED_KEY has the text of the field `name`, and SLOT_OTHER_TTL an unknown name that begins with ttl. */
enum { SLOT_RECORD, SLOT_NAMES, SLOT_REMARKS, SLOT_NAMED_KEY, SLOT_OTHER_TTL, SLOT_NAME };

struct record {
  struct lua_json_builder nested; /* builds the value of a field that is a list or an object */
  int base;
  bool is_open;
  bool is_changed;
  size_t field; /* the current one */
  bool is_exact_name;
  uint32_t seen, stored; /* sets of fields */
};

static bool is_named(const struct field *field, struct bytes name) {
  if (field->name_bytes != name.len) return false;
  for (size_t i = 0; i < name.len; i++) {
    const uint8_t c = name.data[i];
    if ((c >= 'A' && c <= 'Z' ? c | 0x20 : c) != field->name[i]) return false;
  }
  return true;
}

static size_t find_field(struct bytes name) {
  size_t i = 0;
  while (i < FIELD_UNKNOWN && !is_named(&fields[i], name))
    i++;
  return i;
}

bool json_record_has_field(struct bytes name) {
  const size_t field = find_field(name);
  return field != FIELD_UNKNOWN && fields[field].role != MISSPELLED && fields[field].role != NAME;
}

/* ---- remarks ---- */

/* Pops the value of a remark. */
static void remark(const struct record *record, const char *name) {
  lua_State *L = record->nested.L;
  if (lua_isnil(L, record->base + SLOT_REMARKS)) {
    lua_newtable(L);
    lua_replace(L, record->base + SLOT_REMARKS);
  }
  lua_setfield(L, record->base + SLOT_REMARKS, name);
}

static void remark_text(const struct record *record, const char *name, const char *text) {
  lua_pushstring(record->nested.L, text);
  remark(record, name);
}

static void remark_unknown(const struct record *record) {
  lua_State *L = record->nested.L;
  const int top = lua_gettop(L), name = record->base + SLOT_NAME, remarks = record->base + SLOT_REMARKS;
  if (lua_isnil(L, remarks) || lua_getfield(L, remarks, "unknown") == LUA_TNIL || lua_compare(L, name, -1, LUA_OPLT)) {
    lua_pushvalue(L, name);
    remark(record, "unknown");
  }
  lua_settop(L, top);
}

/* ---- fields ---- */

static void begin_field(struct record *record, struct bytes name) {
  const size_t field = record->field = find_field(name);
  record->is_exact_name = field != FIELD_UNKNOWN && memcmp(fields[field].name, name.data, name.len) == 0;
  if (!record->is_exact_name) {
    lua_push_bytes(record->nested.L, name);
    lua_replace(record->nested.L, record->base + SLOT_NAME);
  }
  record->is_changed |= !record->is_exact_name || fields[field].role != USED;
  if (field == FIELD_UNKNOWN) {
    static const struct field ttl = FIELD("ttl", MISSPELLED);
    if (name.len > ttl.name_bytes && is_named(&ttl, bytes_make(name.data, ttl.name_bytes)))
      lua_copy(record->nested.L, record->base + SLOT_NAME, record->base + SLOT_OTHER_TTL);
    remark_unknown(record);
    return;
  }
  record->seen |= UINT32_C(1) << field;
  if (fields[field].role == MISSPELLED) remark_text(record, "misspelled", fields[field].name);
}

/* Pops a string into the record. */
static void store(struct record *record, size_t field) {
  if ((record->stored >> field & 1) != 0) remark_text(record, "twice", fields[field].name);
  record->stored |= UINT32_C(1) << field;
  lua_setfield(record->nested.L, record->base + SLOT_RECORD, fields[field].name);
}

static void take_text(struct record *record, struct bytes text) {
  if (record->field == FIELD_UNKNOWN) return;
  const enum role role = fields[record->field].role;
  if (role == USED) {
    lua_push_bytes(record->nested.L, text);
    store(record, record->field);
  } else if (role == NAME) {
    if (!lua_isnil(record->nested.L, record->base + SLOT_NAMED_KEY)) remark_text(record, "twice", "name");
    lua_push_bytes(record->nested.L, text);
    lua_replace(record->nested.L, record->base + SLOT_NAMED_KEY);
  } else if (role == LEASE && text.len > 0 && !bytes_equal(text, bytes_of("0"))) {
    lua_push_bytes(record->nested.L, text);
    remark(record, "lease");
  }
}

/* Returns whether the table at the top of the stack is {"base64":"..."}, as `-o json` prints a binary value. */
static bool is_encoded_value(lua_State *L) {
  const int table = lua_gettop(L);
  int count = 0;
  for (lua_pushnil(L); count < 2 && lua_next(L, table) != 0; lua_pop(L, 1))
    count++;
  const bool is_encoded = count == 1 && lua_getfield(L, table, "base64") == LUA_TSTRING;
  lua_settop(L, table);
  return is_encoded;
}

/* Pops a list or an object. */
static void take_table(struct record *record) {
  lua_State *L = record->nested.L;
  const int below = lua_gettop(L) - 1;
  record->is_changed = true;
  if (record->field == FIELD_UNKNOWN) {
    lua_pushboolean(L, true);
    remark(record, "has_sections");
  } else if (record->field == FIELD_VALUE && is_encoded_value(L)) {
    lua_getfield(L, -1, "base64");
    store(record, FIELD_VALUE_BASE64);
  } else if (fields[record->field].role == USED) {
    remark(record, "nested_value");
    if (record->is_exact_name)
      lua_pushstring(L, fields[record->field].name);
    else
      lua_pushvalue(L, record->base + SLOT_NAME);
    remark(record, "nested");
  } else if (fields[record->field].role == LEASE) {
    remark(record, "lease");
  }
  lua_settop(L, below);
}

/* ---- records ---- */

static struct record begin_record(lua_State *L) {
  const struct record record = {.nested = lua_json_builder_begin(L), .base = lua_gettop(L) + 1};
  lua_createtable(L, 0, FIELDS_EXPECTED);
  lua_settop(L, record.base + SLOT_NAME);
  return record;
}

/* The records of a file mostly have the same names, so they share their set. sets[1] and sets[2] are the last `seen`
 * and its set. */
static void push_names(lua_State *L, uint32_t seen, int sets) {
  lua_rawgeti(L, sets, 1);
  const bool is_same = lua_isinteger(L, -1) && lua_tointeger(L, -1) == seen;
  lua_pop(L, 1);
  if (!is_same) {
    lua_newtable(L);
    for (size_t i = 0; i < FIELD_UNKNOWN; i++)
      if ((seen >> i & 1) != 0) lua_set_boolean(L, fields[i].name, true);
    lua_rawseti(L, sets, 2);
    lua_pushinteger(L, seen);
    lua_rawseti(L, sets, 1);
  }
  lua_rawgeti(L, sets, 2);
}

/* Makes the field `name` the key. Beside a field `key`, it is unknown. The unknown fields of a named record are only
 * noted, so one that can be a TTL counts as misspelled. */
static void use_name(const struct record *record) {
  lua_State *L = record->nested.L;
  const int base = record->base;
  if ((record->seen >> FIELD_KEY & 1) != 0) {
    lua_pushliteral(L, "name");
    lua_replace(L, base + SLOT_NAME);
    remark_unknown(record);
    return;
  }
  lua_pushvalue(L, base + SLOT_NAMED_KEY);
  lua_setfield(L, base + SLOT_RECORD, "key");
  lua_pushboolean(L, true);
  lua_setfield(L, base + SLOT_RECORD, "is_named");
  if (lua_isnil(L, base + SLOT_OTHER_TTL)) return;
  lua_pushvalue(L, base + SLOT_OTHER_TTL);
  remark(record, "misspelled");
}

static void end_record(const struct record *record, int sets) {
  lua_State *L = record->nested.L;
  if ((record->seen >> FIELD_NAME & 1) != 0) use_name(record);
  if (record->is_changed) {
    push_names(L, record->seen, sets);
    lua_replace(L, record->base + SLOT_NAMES);
  }
  lua_settop(L, record->base + SLOT_REMARKS);
}

static const char *on_scalar(void *context, enum json_kind kind, struct bytes text) {
  struct record *record = context;
  if (record->nested.depth > 0) return lua_json_events.scalar(&record->nested, kind, text);
  if (kind == JSON_NULL)
    record->is_changed = true;
  else
    take_text(record, text);
  return NULL;
}

static const char *on_begin(void *context, enum json_kind kind) {
  struct record *record = context;
  if (record->is_open) return lua_json_events.begin(&record->nested, kind);
  record->is_open = true;
  return NULL;
}

static const char *on_field(void *context, struct bytes name) {
  struct record *record = context;
  if (record->nested.depth > 0) return lua_json_events.field(&record->nested, name);
  begin_field(record, name);
  return NULL;
}

static const char *on_end(void *context) {
  struct record *record = context;
  if (record->nested.depth == 0) return NULL;
  const char *error = lua_json_events.end(&record->nested);
  if (record->nested.depth == 0) take_table(record);
  return error;
}

enum status json_record_push(lua_State *L, struct bytes text, int sets, struct error *err) {
  static const struct json_events events = {on_scalar, on_begin, on_field, on_end};
  struct record record = begin_record(L);
  const enum status status = json_read(text, &events, &record, err);
  end_record(&record, sets);
  return status;
}

void json_record_push_table(lua_State *L, int object, int sets) {
  struct record record = begin_record(L);
  record.is_changed = true;
  for (lua_pushnil(L); lua_next(L, object) != 0; lua_pop(L, 1)) {
    luaL_checktype(L, -2, LUA_TSTRING);
    begin_field(&record, lua_check_bytes(L, -2));
    if (lua_istable(L, -1)) {
      lua_pushvalue(L, -1);
      take_table(&record);
    } else if (lua_isstring(L, -1)) {
      take_text(&record, lua_check_bytes(L, -1));
    }
  }
  end_record(&record, sets);
}
