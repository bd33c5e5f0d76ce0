#include "server/datadir.h"

#include "base/advice.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/encoding.h"
#include "base/hash.h"
#include "base/log.h"
#include "faults/disk.h"
#include "raft/storage/snapshot_files.h"
#include "raft/storage/wal_end.h"
#include "raft/storage/wal_format.h"
#include "server/history_file.h"
#include "types/json_object.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define FORMAT_NAME      "FORMAT"
#define FORMAT_TEMPORARY "FORMAT.tmp"
#define HOOKS_NAME       "HOOKS" /* lua/kvserver/node/hooks/positions.lua */

enum {
  FORMAT_BYTES = DISK_SECTOR_BYTES, /* this version pads FORMAT with spaces to this size */
  FORMAT_BYTES_MAX = 65536,
  SOURCE_BYTES_MAX = 200, /* fits in FORMAT_BYTES beside the longest ids */
  NUMBER_CHARS = 16
};

static const char *const elsewhere = ADVICE_OTHER_DIRECTORY;
static const char *const choose_empty = "choose an empty or new directory with --data"; /* only for a restore */

static const char *const format_is_missing = "the file is missing, but the directory has the log of a node";

struct format {
  uint64_t version;
  char id[NODE_ID_BYTES_MAX + 1];
  uint64_t number;
  uint64_t starts;
  char fixed_leader[NODE_ID_BYTES_MAX + 1]; /* "": elections */
  bool has_log;
  uint64_t hooks_since;
  char source[SOURCE_BYTES_MAX + 1]; /* of a restore; "": none, or a start has logged it */
  uint64_t source_index;
};

static uint64_t check_of(const struct format *format) {
  uint64_t hash = hash64_of(bytes_of(format->id), format->number);
  hash = hash64_of(bytes_of(format->fixed_leader), hash);
  return hash64_mix(hash64_mix(hash, format->starts), format->has_log) | 1;
}

/* ---- writing ---- */

static void encode(const struct format *format, struct buffer *out) {
  buffer_append_text(out, "{\"format\":");
  buffer_append_u64_decimal(out, format->version);
  buffer_append_text(out, ",\"id\":");
  json_write_string(out, bytes_of(format->id));
  buffer_append_format(out, ",\"number\":\"%016" PRIx64 "\",\"starts\":", format->number);
  buffer_append_u64_decimal(out, format->starts);
  buffer_append_text(out, ",\"fixed_leader\":");
  json_write_string(out, bytes_of(format->fixed_leader));
  if (format->has_log) buffer_append_text(out, ",\"has_log\":true");
  if (format->hooks_since != 0) buffer_append_format(out, ",\"hooks_since\":\"%016" PRIx64 "\"", format->hooks_since);
  if (format->source[0] != '\0')
    buffer_append_format(out, ",\"source\":\"%s\",\"source_index\":%" PRIu64, format->source, format->source_index);
  buffer_append_format(out, ",\"check\":\"%016" PRIx64 "\"}", check_of(format));
  CHECK(out->len < FORMAT_BYTES);
  while (out->len < FORMAT_BYTES - 1)
    buffer_append_byte(out, ' ');
  buffer_append_byte(out, '\n');
}

/* Writes FORMAT.tmp. If the previous start left this file, overwrites it in place, which needs no free space. */
static enum status write_temporary(struct disk *disk, struct bytes text, struct error *err) {
  struct disk_file *file;
  enum status status = disk->ops->open(disk, FORMAT_TEMPORARY, DISK_OPEN_WRITE, &file, err);
  if (status == STATUS_NOT_FOUND) status = disk->ops->open(disk, FORMAT_TEMPORARY, DISK_CREATE, &file, err);
  if (status != STATUS_OK) return status;
  uint64_t bytes = 0;
  status = disk->ops->size(disk, file, &bytes, err);
  if (status == STATUS_OK && bytes > text.len) status = disk->ops->truncate(disk, file, text.len, err);
  if (status == STATUS_OK) status = disk->ops->write(disk, file, 0, text, err);
  if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);
  disk->ops->close(disk, file);
  /* After a failed sync, a later sync of the same file can succeed without making anything durable. */
  if (status != STATUS_OK) (void)disk->ops->remove(disk, FORMAT_TEMPORARY, NULL);
  return status;
}

static enum status prepare_format(struct disk *disk, const struct format *format, struct error *err) {
  struct buffer text = {0};
  encode(format, &text);
  enum status status = write_temporary(disk, buffer_view(&text), err);
  buffer_deinit(&text);
  return status;
}

static enum status publish_format(struct disk *disk, struct error *err) {
  enum status status = disk->ops->rename(disk, FORMAT_TEMPORARY, FORMAT_NAME, err);
  return status == STATUS_OK ? disk->ops->sync_directory(disk, ".", err) : status;
}

static enum status replace_format(struct disk *disk, const struct format *format, struct error *err) {
  enum status status = prepare_format(disk, format, err);
  if (status == STATUS_OK) status = publish_format(disk, err);
  /* Creates FORMAT.tmp for the next start. If this fails, the next start needs free space. */
  if (status == STATUS_OK) (void)prepare_format(disk, format, NULL);
  return status;
}

static struct format new_format(const struct config *config, uint64_t number) {
  struct format format = {.version = DATADIR_FORMAT, .number = number};
  snprintf(format.id, sizeof format.id, "%s", config->id);
  snprintf(format.fixed_leader, sizeof format.fixed_leader, "%s", config->fixed_leader);
  return format;
}

/* ---- reading ---- */

/* The fields of FORMAT while the file is decoded. Fields that this version does not know are ignored. */
struct decoding {
  struct json_object object; /* must be the first member */
  uint64_t version;
  uint64_t starts;
  struct bytes id;
  struct bytes number;
  struct bytes fixed_leader;
  bool has_log;
  struct bytes check;
  struct bytes source;
  uint64_t source_index;
  struct bytes hooks_since;
};

#define AT(member) .offset = offsetof(struct decoding, member)
static const struct json_field fields[] = {
    {"format", JSON_NUMBER, AT(version), .max = UINT64_MAX},
    {"id", JSON_STRING, AT(id)},
    {"number", JSON_STRING, AT(number)},
    {"starts", JSON_NUMBER, AT(starts), .max = UINT32_MAX - 1},
    {"fixed_leader", JSON_STRING, AT(fixed_leader)},
    {"has_log", JSON_BOOLEAN, AT(has_log)},
    {"check", JSON_STRING, AT(check)},
    {"source", JSON_STRING, AT(source)},
    {"source_index", JSON_NUMBER, AT(source_index), .max = UINT64_MAX},
    {"hooks_since", JSON_STRING, AT(hooks_since)},
};
static const struct json_shape shape = {fields, sizeof fields / sizeof fields[0], .required = JSON_BIT(0)};
static const struct json_shape version_shape = {fields, 1, .required = JSON_BIT(0)};

static bool copy_id(char out[NODE_ID_BYTES_MAX + 1], struct bytes text) {
  if (!node_id_valid(text)) return false;
  memcpy(out, text.data, text.len);
  out[text.len] = '\0';
  return true;
}

static bool copy_number(uint64_t *out, struct bytes text) {
  char hex[NUMBER_CHARS + 1] = "";
  if (text.len == NUMBER_CHARS) memcpy(hex, text.data, NUMBER_CHARS);
  *out = strtoull(hex, NULL, 16);
  return strspn(hex, "0123456789abcdef") == NUMBER_CHARS && *out != 0;
}

/* Keeps the end of a long path, and replaces the bytes that JSON would have to escape, so that FORMAT has a bound. */
static void set_source(struct format *format, struct bytes path, uint64_t index) {
  const bool is_cut = path.len > SOURCE_BYTES_MAX;
  const size_t len = is_cut ? SOURCE_BYTES_MAX : path.len;
  uint8_t *source = (uint8_t *)format->source;
  for (size_t i = 0; i < len; i++) {
    uint8_t byte = is_cut && i < strlen("...") ? '.' : path.data[path.len - len + i];
    source[i] = byte < ' ' || byte == '"' || byte == '\\' ? '?' : byte;
  }
  for (size_t valid; (valid = utf8_valid_prefix(bytes_make(source, len))) < len;)
    source[valid] = '?';
  source[len] = '\0';
  format->source_index = index;
}

static enum status damaged(const char *why, struct error *err) {
  return error_set(err, STATUS_CORRUPT, FORMAT_NAME ": %.*s; " ADVICE_RECOVER, ADVICE_CAUSE_BYTES_MAX, why);
}

/* Reads the version first, because the other fields can have a different form in other versions. */
static enum status decode(struct bytes text, struct format *out, struct error *err) {
  struct decoding decoding = {0};
  struct buffer strings = {0};
  struct error why;
  json_object_init(&decoding.object, &version_shape, &decoding, &strings, text.len);
  enum status status = json_read(text, &json_object_events, &decoding.object, &why);
  if (status == STATUS_OK && decoding.version == DATADIR_FORMAT) {
    json_object_init(&decoding.object, &shape, &decoding, &strings, text.len);
    status = json_read(text, &json_object_events, &decoding.object, &why);
  }
  *out = (struct format){.version = decoding.version, .starts = decoding.starts, .has_log = decoding.has_log};
  bool valid = status == STATUS_OK && copy_id(out->id, decoding.id) && copy_number(&out->number, decoding.number) &&
               (decoding.fixed_leader.len == 0 || copy_id(out->fixed_leader, decoding.fixed_leader));
  uint64_t check = 0;
  bool matches = decoding.check.len == 0 || (copy_number(&check, decoding.check) && check == check_of(out));
  if (!copy_number(&out->hooks_since, decoding.hooks_since)) out->hooks_since = 0;
  if (valid) set_source(out, decoding.source, decoding.source_index);
  buffer_deinit(&strings);
  if (status != STATUS_OK) return damaged(why.text, err);
  if (out->version == 1)
    return error_set(err, STATUS_INVALID,
                     FORMAT_NAME ": the directory has format 1; convert it with kvserver --restore DIR --data NEW");
  if (out->version != DATADIR_FORMAT)
    return error_set(err, STATUS_INVALID,
                     FORMAT_NAME ": the directory has format %" PRIu64
                                 ", this version supports only %d; use the version "
                                 "that wrote it, or %s",
                     out->version, DATADIR_FORMAT, elsewhere);
  if (!valid) return damaged("expected a valid id, number and fixed_leader", err);
  return matches ? STATUS_OK : damaged("the checksum does not match the other fields", err);
}

static enum status read_format(struct disk *disk, const char *name, struct format *out, struct error *err) {
  struct disk_file *file;
  enum status status = disk->ops->open(disk, name, DISK_OPEN_READ, &file, err);
  if (status != STATUS_OK) return status;
  struct buffer text = {0};
  uint8_t *bytes = buffer_reserve(&text, FORMAT_BYTES_MAX);
  size_t got = 0;
  status = disk->ops->read(disk, file, 0, bytes, FORMAT_BYTES_MAX, &got, err);
  disk->ops->close(disk, file);
  if (status == STATUS_OK) status = decode(bytes_make(bytes, got), out, err);
  buffer_deinit(&text);
  return status;
}

/* ---- checking ---- */

static const char *leader_text(const char *id) {
  return id[0] != '\0' ? id : "none";
}

static enum status check_format(const struct format *found, const struct config *config, struct error *err) {
  if (strcmp(found->id, config->id) != 0)
    return error_set(err, STATUS_INVALID,
                     FORMAT_NAME ": the directory belongs to node %s, not to %s; start the node with --id %s, or %s",
                     found->id, config->id, found->id, elsewhere);
  if (strcmp(found->fixed_leader, config->fixed_leader) != 0)
    return error_set(err, STATUS_INVALID,
                     FORMAT_NAME
                     ": the directory was created with the fixed leader %s, not %s; use the original --fixed-leader "
                     "setting, or %s",
                     leader_text(found->fixed_leader), leader_text(config->fixed_leader), elsewhere);
  return STATUS_OK;
}

static void on_log_name(void *context, const char *name) {
  uint64_t number;
  if (wal_name_parse(name, &number) == WAL_FILE_SEGMENT) *(bool *)context = true;
}

/* Checks that the log agrees with FORMAT, which is missing if `format` is NULL. A node that has lost its whole log must
 * not start as the same member, because it has forgotten its votes. */
static enum status check_log(struct disk *disk, const struct format *format, struct error *err) {
  bool has_segment = false;
  if (format != NULL && !format->has_log) return STATUS_OK;
  enum status status = disk->ops->list(disk, WAL_DIRECTORY, on_log_name, &has_segment, err);
  if (status != STATUS_OK && status != STATUS_NOT_FOUND) return status;
  if (format == NULL) return has_segment ? damaged(format_is_missing, err) : STATUS_OK;
  return has_segment ? STATUS_OK
                     : damaged("the node had a log, but all segments in " WAL_DIRECTORY "/ are missing", err);
}

struct names {
  bool has_format;
  bool has_temporary;
  bool has_log_end;
  bool has_log;                          /* the directory wal/, which also counts as `foreign` */
  bool has_snapshots;                    /* the directory snap/ */
  char foreign[DISK_NAME_BYTES_MAX + 1]; /* name of an unexpected file in a directory without FORMAT; "": none */
};

static void on_name(void *context, const char *name) {
  static const char *const ours[] = {"LOCK",     "admin.sock",        "lost+found", HISTORY_FILE_NAME,
                                     HOOKS_NAME, FAULT_DISK_DIRECTORY};
  struct names *names = context;
  for (size_t i = 0; i < sizeof ours / sizeof ours[0]; i++)
    if (strcmp(name, ours[i]) == 0) return;
  if (strcmp(name, WAL_DIRECTORY) == 0) names->has_log = true;
  if (strcmp(name, FORMAT_NAME) == 0)
    names->has_format = true;
  else if (strcmp(name, FORMAT_TEMPORARY) == 0)
    names->has_temporary = true;
  else if (strcmp(name, SNAPSHOT_DIRECTORY) == 0)
    names->has_snapshots = true;
  else if (strcmp(name, WAL_END_NAME) == 0)
    names->has_log_end = true;
  else
    snprintf(names->foreign, sizeof names->foreign, "%s", name);
}

static void on_snapshot(void *context, const char *name) {
  (void)name;
  *(bool *)context = true;
}

/* Returns whether FORMAT.tmp is that of a restore. A node also keeps this file, but notes its start or log in it. */
static bool has_unfinished_restore(struct disk *disk, const struct names *names) {
  struct format format;
  if (!names->has_temporary || names->has_log_end) return false;
  return read_format(disk, FORMAT_TEMPORARY, &format, NULL) != STATUS_OK || (format.starts == 0 && !format.has_log);
}

/* Checks the file names in the directory to decide whether the directory is suitable for `use`. Call this before any
 * file, even LOCK, is created in the directory. */
static enum status check_names(struct disk *disk, enum datadir_use use, struct error *err) {
  struct names names = {.has_format = false};
  enum status status = disk->ops->list(disk, ".", on_name, &names, err);
  if (status != STATUS_OK || (names.has_format && use == DATADIR_FOR_NODE)) return status;
  if (names.has_format) return error_set(err, STATUS_INVALID, "the directory has the data of a node; %s", choose_empty);
  if (names.has_log && use == DATADIR_FOR_NODE && (names.has_log_end || check_log(disk, NULL, NULL) == STATUS_CORRUPT))
    return damaged(format_is_missing, err);
  if (names.foreign[0] != '\0')
    return error_set(err, STATUS_INVALID, "it contains other files (%s), so it is not a data directory; %s",
                     names.foreign, use == DATADIR_FOR_NODE ? elsewhere : choose_empty);
  if (!names.has_snapshots) return STATUS_OK;
  /* The next restore deletes the snapshots of an unfinished one, so those of a node must not be mistaken for them. */
  bool has_data = false;
  if (!has_unfinished_restore(disk, &names))
    status = disk->ops->list(disk, SNAPSHOT_DIRECTORY, on_snapshot, &has_data, err);
  if (status != STATUS_OK) return status;
  if (use == DATADIR_FOR_NODE && has_data)
    return damaged("the file is missing, but the directory has the snapshot of a node", err);
  if (use == DATADIR_FOR_NODE)
    return error_set(err, STATUS_INVALID,
                     "the directory has an unfinished restore; run kvserver --restore again, or %s", elsewhere);
  if (!has_data) return STATUS_OK;
  return error_set(err, STATUS_INVALID, "the directory has snapshots (" SNAPSHOT_DIRECTORY "); %s", choose_empty);
}

enum status datadir_open(const struct config *config, enum datadir_use use, struct io_disk_watch *watch,
                         struct disk **out, struct error *err) {
  struct disk *disk;
  struct error why;
  enum status status = io_disk_open(config->data, IO_DISK_MADE, &disk, err);
  if (status != STATUS_OK) return status;
  if (watch != NULL) io_disk_watch(disk, watch);
  bool changed = false;
  status = check_names(disk, use, err);
  if (status == STATUS_OK) status = io_disk_make_private(disk, &changed, err);
  if (changed) LOG_WARN("server", "data_made_private", LOG_STR("data", config->data));
  if (status == STATUS_OK) {
    status = io_disk_lock(disk, &why);
    if (status == STATUS_INVALID)
      error_set(err, status, "LOCK: %s; stop that process, or %s", why.text, elsewhere);
    else if (status != STATUS_OK)
      *err = why;
  }
  if (status == STATUS_OK)
    *out = disk;
  else
    io_disk_close(disk);
  return status;
}

/* Removes a LOG_END that was left when all other files of an earlier node were removed. */
static enum status forget_log_end(struct disk *disk, struct error *err) {
  enum status status = disk->ops->remove(disk, WAL_END_NAME, err);
  return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

/* Takes the count of FORMAT.tmp if it is higher. The members would take the directory for an older copy otherwise. */
static enum status take_newer_count(struct disk *disk, struct format *format, struct error *err) {
  struct format copy;
  enum status status = read_format(disk, FORMAT_TEMPORARY, &copy, err);
  if (status != STATUS_OK) return status == STATUS_IO || status == STATUS_CLOSED ? status : STATUS_OK;
  if (copy.number != format->number || copy.starts <= format->starts) return STATUS_OK;
  LOG_WARN("server", "format_outdated", LOG_U64("starts", format->starts), LOG_U64("corrected", copy.starts));
  format->starts = copy.starts;
  return STATUS_OK;
}

enum status datadir_claim(struct disk *disk, const struct config *config, uint64_t random, struct datadir_identity *out,
                          struct error *err) {
  struct format format;
  enum status status = read_format(disk, FORMAT_NAME, &format, err);
  if (status == STATUS_NOT_FOUND) {
    format = new_format(config, random);
    status = check_log(disk, NULL, err);
    if (status == STATUS_OK) status = forget_log_end(disk, err);
  } else {
    if (status == STATUS_OK) status = check_format(&format, config, err);
    if (status == STATUS_OK) status = check_log(disk, &format, err);
    if (status == STATUS_OK) status = take_newer_count(disk, &format, err);
  }
  if (status != STATUS_OK) return status;
  if (format.source[0] != '\0')
    LOG_INFO("server", "restored", LOG_STR("source", format.source), LOG_U64("source_index", format.source_index));
  format.source[0] = '\0';
  format.starts++;
  const uint64_t start = start_make((uint32_t)format.starts, (uint32_t)random);
  if (format.hooks_since == 0) format.hooks_since = start;
  if (!config->has_hooks) format.hooks_since = 0;
  *out = (struct datadir_identity){format.number, start, format.hooks_since};
  return replace_format(disk, &format, err);
}

enum status datadir_note_log(struct disk *disk, struct error *err) {
  struct format format;
  enum status status = read_format(disk, FORMAT_NAME, &format, err);
  if (status != STATUS_OK || format.has_log) return status;
  format.has_log = true;
  status = replace_format(disk, &format, err);
  return status == STATUS_DISK_FULL ? STATUS_OK : status;
}

enum status datadir_check(struct disk *disk, struct error *err) {
  struct format format;
  enum status status = read_format(disk, FORMAT_NAME, &format, err);
  return status == STATUS_OK ? check_log(disk, &format, err) : status;
}

bool datadir_format_is_lost(struct disk *disk) {
  struct format format;
  enum status status = read_format(disk, FORMAT_NAME, &format, NULL);
  return status == STATUS_NOT_FOUND || status == STATUS_CORRUPT;
}

enum status datadir_rewrite_format(struct disk *disk, const struct config *config, struct datadir_identity identity,
                                   struct error *err) {
  struct format format = new_format(config, identity.number);
  format.starts = identity.start >> 32; /* see start_make */
  format.has_log = true;
  format.hooks_since = identity.hooks_since;
  return replace_format(disk, &format, err);
}

enum status datadir_reset_starts(struct disk *disk, struct error *err) {
  struct format format;
  enum status status = read_format(disk, FORMAT_NAME, &format, err);
  format.starts = 0;
  return status == STATUS_OK ? replace_format(disk, &format, err) : status;
}

enum status datadir_begin_restore(struct disk *disk, const struct config *config, uint64_t number, struct error *err) {
  struct format format = new_format(config, number);
  enum status status = forget_log_end(disk, err);
  if (status == STATUS_OK) status = prepare_format(disk, &format, err);
  return status == STATUS_OK ? disk->ops->sync_directory(disk, ".", err) : status;
}

enum status datadir_note_source(struct disk *disk, const char *source, uint64_t index, struct error *err) {
  struct format format;
  enum status status = read_format(disk, FORMAT_TEMPORARY, &format, err);
  if (status != STATUS_OK) return status;
  set_source(&format, bytes_of(source), index);
  return prepare_format(disk, &format, err);
}

enum status datadir_end_restore(struct disk *disk, struct error *err) {
  return publish_format(disk, err);
}
