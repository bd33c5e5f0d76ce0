/* The format of snapshots: JSON Lines without spaces. Strings are written by json_write_string.
 * kvsm_snapshot.c writes this format, and kvsm_restore.c reads it.
 *
 *   {"format":"kvserver-snapshot","version":2,"last_index":N,"level":N,"cluster":"X",
 *    "members_index":N,"members":[M,M,..]}                      one line; shown here as two
 *   {"tokens_index":N,"tokens":"BASE64"}                        types/tokens.h; no such line if there were never tokens
 *   {"time_ms":N}                                               the cluster time; no such line if it is 0
 *   {"lease":N,"deadline_ms":N,"ttl_ms":N}                      one per lease, in the order of N
 *   {"session":"UUID","created":N,"deadline_ms":N,"ttl_ms":N,   one line per session, in the order of the ids
 *    "delay_ms":N,"ttl":"..","name":"..","node":".."}
 *   {"delayed":"..","until_ms":N}                               one per key with a lock delay, in byte order
 *   {"deletion":"BASE64","from":"BASE64","index":N}             one per range of deleted keys, in byte order
 *   {"key":"..","value":"..","created":N,"modified":N}          one per key, in byte order
 *   {"client_id":"..","last_seq":N,"last_index":N,"reply":R}    one per client, in byte order
 *   {"keys":N,"clients":N,"last_index":N,"digest":"32 hex digits"}
 *
 * M is a member: {"id":"..","host":"..","port":N,"number":"X","start":"X","version":N,"level":N,"role":"voter"}.
 * The members are sorted by id. X is a number written as 16 hex digits. A state without a configuration has cluster 0
 * and no members. The level in the first line is the level of commands that the cluster uses (COMMAND_LEVEL).
 *
 * The clients are sorted by their encoded key (client_key_encode). kvsm_state.h defines the digest.
 *
 * Optional fields:
 *   - From level 6 on, the header ends with "since":N,"sessions_index":N (struct sessions).
 *   - From level 7 on, "last_change":N,"mark":N follow (struct revisions). If the versions of a key do not imply the
 *     number of its writes (kvsm_state.h), "writes":N follows `modified`.
 *   - From level 9 on, "key" can be the spelling of a binary key (types/key.h). The order is that of the real bytes.
 *   - "deletion" is the last key of a range (kvsm/deletions.h), and "from" its first key, unless that is the same.
 *   - A session without a TTL has 0 as deadline_ms and ttl_ms.
 *   - If a client has an access token, "token":N follows its client_id.
 *   - If a lease belongs to an access token, "token":N follows its ttl_ms.
 *   - If a lease ends with its last key, the last field of its line is "ends_with_keys":true.
 *   - If a key has a lease, "lease":N comes next. If the key is a guest of this lease, "guest":true follows.
 *   - The marks of a key come last, each one only if it is not 0: "flags":N, "lock_index":N, "session":"UUID".
 *   - The line of a session can end with "token":N, and then with "deletes_keys":true.
 *   - If the last request of a client has a fingerprint, "fingerprint":"X" follows the reply.
 *   - If a value is not UTF-8, "value_base64" replaces "value".
 *
 * R is a stored reply, such as {"ok":true,"deleted":N}. The table in kvsm/replies.c has the text of each one.
 *
 * Each state has exactly one encoding, and a restore accepts no other. The last line repeats the last_index of the
 * header, so that a change of any single byte is detected.
 *
 * During an upgrade, a tool makes backups of the next version, so a change of this format must follow two rules:
 *   - A new line or field needs a new level, because a tool verifies only the levels that it knows.
 *   - For other levels and versions, a tool checks only that the backup is complete. So these parts stay: the header up
 *     to "cluster"; one line per key that begins with {"key":; and a last line of less than 4 KiB that begins with
 *     {"keys":N and has "last_index".
 *
 * Version 1 is only read. Its header ends after last_index, and its keys have no versions; they get last_index as both
 * versions. Its digest covers only the keys with their values, and the clients. */
#ifndef KV_KVSM_SNAPSHOT_FORMAT_H
#define KV_KVSM_SNAPSHOT_FORMAT_H

enum { HEX_CHARS = 16 };

/* Parts of lines. */
static const char guest[] = ",\"guest\":true";
static const char ends_with_keys[] = ",\"ends_with_keys\":true";
static const char deletes_keys[] = ",\"deletes_keys\":true";

#endif
