/* Sorts the fields of a RECORD: a JSON object with a key and its value, as kvserver, Consul and etcd write them. The
 * letter case of the names does not matter. The results are three Lua values:
 *
 *   - The record, with only the fields key, value, value_base64, flags and ttl_ms, as strings. null counts as missing.
 *     Without a field `key`, the field `name` is the key, as in CSV, and the record has `is_named`.
 *   - The set of the known names in it, in lower case; nil if the record needed no change. Do not change this set.
 *   - nil, or a table of remarks:
 *       twice, misspelled      the name of a field; a known one is in lower case
 *       nested, nested_value   the name and the value of a field that must be a string
 *       lease                  the value of a field that names a lease or a session
 *       unknown                the least of the unknown names; `has_sections` is true if one has a list or an object
 *
 * All functions run on the loop thread. */
#ifndef KV_SCRIPT_TRANSFER_JSON_RECORD_H
#define KV_SCRIPT_TRANSFER_JSON_RECORD_H

#include <lua.h>

#include "base/bytes.h"
#include "base/status.h"

enum { JSON_RECORD_RESULTS = 3 };

/* Pushes the results for the text of an object. `sets` is the index of a table that keeps the last set of names. */
enum status json_record_push(lua_State *L, struct bytes text, int sets, struct error *err);
/* Pushes the results for the table at `object`, which has values of kvserver.jsonreader. */
void json_record_push_table(lua_State *L, int object, int sets);

/* Returns whether a record of kvserver, Consul or etcd can have a field with this name. */
bool json_record_has_field(struct bytes name);

#endif
