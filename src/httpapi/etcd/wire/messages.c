#include "httpapi/etcd/wire/messages.h"

static const char *const orders[] = {"NONE", "ASCEND", "DESCEND", NULL};
static const char *const sort_targets[] = {"KEY", "VERSION", "CREATE", "MOD", "VALUE", NULL};
static const char *const relations[] = {"EQUAL", "GREATER", "LESS", "NOT_EQUAL", NULL}; /* enum etcd_relation */
static const char *const compare_targets[] = {"VERSION", "CREATE", "MOD", "VALUE", "LEASE", NULL}; /* enum etcd_kind */
static const char *const filters[] = {"NOPUT", "NODELETE", NULL};
static const char *const event_types[] = {"PUT", "DELETE", NULL};
static const char *const alarm_actions[] = {"GET", "ACTIVATE", "DEACTIVATE", NULL};
static const char *const alarms[] = {"NONE", "NOSPACE", "CORRUPT", NULL};
static const char *const healths[] = {"UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN", NULL};

#define NAMES(list)     TYPE_ENUM, .names = (list)
#define INSIDE(message) TYPE_MESSAGE, .inside = MESSAGE_##message
#define REPEATED        .is_repeated = true
#define ROW(message, field, n, text, ...)                                                                              \
  [MESSAGE_##message][FIELD_SLOT(n)] = {.name = (text), .number = (n), .type = __VA_ARGS__},

const struct field_row field_rows[MESSAGE_TYPES][FIELD_SLOTS] = {FIELD_ROWS(ROW)};

static bool is_camel_case_of(struct bytes name, const char *own) {
  size_t at = 0;
  for (; *own != '\0' && at < name.len; own++, at++) {
    int expected = *own == '_' ? *++own - 'a' + 'A' : *own;
    if (name.data[at] != expected) return false;
  }
  return *own == '\0' && at == name.len;
}

const struct field_row *field_by_name(enum message_type type, struct bytes name) {
  for (const struct field_row *row = field_rows[type]; row < field_rows[type] + FIELD_SLOTS; row++)
    if (row->name != NULL && (bytes_equal(name, bytes_of(row->name)) || is_camel_case_of(name, row->name))) return row;
  return NULL;
}
