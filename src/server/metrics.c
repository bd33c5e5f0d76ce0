#include "server/metrics.h"

#include "base/log.h"
#include "distributedkv/gate.h"
#include "metrics/text.h"
#include "tls/tls.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/time_units.h"

enum { PROC_TEXT_MAX = 1024, START_TIME_FIELD = 22, STATUS_CHARS_MAX = 12 };

static void put(struct buffer *out, const char *name, const char *label, const char *label_value, uint64_t value) {
  const struct metric_label labels[] = {{label, label_value}, {NULL, NULL}};
  metrics_value(out, name, labels, value);
}

static void write_tls(const struct tls *tls, struct buffer *out) {
  metrics_gauge(out, "kvserver_tls_certificate_expires_seconds",
                "First expiry of this node's certificate and its CAs, in seconds since 1970; 0 without TLS.",
                tls == NULL ? 0 : (uint64_t)tls_expires_at(tls));
}

static void write_build(const struct config *config, struct buffer *out) {
  metrics_family(out, "kvserver_build_info", METRIC_GAUGE, "Always 1. The label is the version of the program.");
  put(out, "kvserver_build_info", "version", config->version, 1);
  metrics_family(out, "kvserver_node_info", METRIC_GAUGE, "Always 1. The label is the id of this node.");
  put(out, "kvserver_node_info", "id", config->id, 1);
}

/* ---- Raft ---- */

/* Writes the metrics about the peers, which only a leader knows. */
static void write_peers(const struct raft_status *raft, struct buffer *out) {
  static const char lag[] = "kvserver_raft_peer_match_lag_entries";
  static const char contact[] = "kvserver_raft_peer_last_contact_seconds";
  static const char round_trip[] = "kvserver_raft_peer_round_trip_seconds";
  if (raft->peers_count == 0) return;
  metrics_family(out, lag, METRIC_GAUGE, "Leader only: entries that this peer has not yet acknowledged as durable.");
  for (uint32_t i = 0; i < raft->peers_count; i++)
    put(out, lag, "peer", raft->peers[i].id, raft->last_index - raft->peers[i].match_index);
  metrics_family(out, contact, METRIC_GAUGE, "Leader only: time since the last reply of this peer.");
  for (uint32_t i = 0; i < raft->peers_count; i++) {
    const struct metric_label labels[] = {{"peer", raft->peers[i].id}, {NULL, NULL}};
    metrics_seconds(out, contact, labels, raft->peers[i].last_contact_ms * US_PER_MS);
  }
  metrics_family(out, round_trip, METRIC_GAUGE, "Leader only: recent time from a heartbeat to the reply of this peer.");
  for (uint32_t i = 0; i < raft->peers_count; i++) {
    const struct metric_label labels[] = {{"peer", raft->peers[i].id}, {NULL, NULL}};
    if (raft->peers[i].round_trip_us > 0) metrics_seconds(out, round_trip, labels, raft->peers[i].round_trip_us);
  }
}

static void write_leases(struct distributedkv *dkv, struct buffer *out) {
  struct kvsm_lease_stats leases;
  gate_lease_stats(dkv, &leases);
  metrics_gauge(out, "kvserver_leases", "Leases, including those of keys with a TTL.", leases.leases);
  metrics_counter(out, "kvserver_leases_expired_total", "Leases that have expired.", leases.ended);
  metrics_family(out, "kvserver_leases_late_seconds", METRIC_GAUGE,
                 "Time by which the most overdue lease has passed its deadline; 0 if no lease is overdue.");
  metrics_seconds(out, "kvserver_leases_late_seconds", NULL, leases.late_ms * US_PER_MS);
  metrics_gauge(out, "kvserver_sessions", "Sessions of Consul's API.", leases.sessions);
  metrics_counter(out, "kvserver_sessions_expired_total", "Sessions that have expired.", leases.sessions_expired);
  metrics_gauge(out, "kvserver_lock_delays", "Keys that cannot be locked yet, because their session has ended.",
                leases.delays);
}

static void write_status(const struct metrics_sources *sources, struct buffer *out) {
  static const char *const roles[] = {"leader", "follower", "candidate"};
  struct raft_status raft;
  struct kvsm_stats state;
  struct leader_hint leader;
  dkv_status(sources->dkv, &raft, &state);
  dkv_leader_hint(sources->dkv, &leader);
  bool leader_known = leader.leader_id[0] != '\0';
  metrics_gauge(out, "kvserver_ready", "1 if /readyz returns 200.",
                leader_known && raft.unready == NULL && !sources->stopping);
  metrics_family(out, "kvserver_raft_role", METRIC_GAUGE, "1 for the node's current role, 0 for the other roles.");
  for (size_t i = 0; i < sizeof roles / sizeof roles[0]; i++)
    put(out, "kvserver_raft_role", "role", roles[i], strcmp(raft.role, roles[i]) == 0);
  metrics_gauge(out, "kvserver_raft_leader_known", "1 when this node knows a leader.", leader_known);
  metrics_gauge(out, "kvserver_raft_term", "The current term.", raft.term);
  metrics_gauge(out, "kvserver_raft_commit_index", "The last committed entry.", raft.commit_index);
  metrics_gauge(out, "kvserver_raft_applied_index", "The last entry applied to the state.", raft.last_applied);
  metrics_gauge(out, "kvserver_raft_first_index", "The first entry in the log.", raft.first_index);
  metrics_gauge(out, "kvserver_raft_last_index", "The last entry in the log.", raft.last_index);
  metrics_gauge(out, "kvserver_raft_snapshot_index", "The last entry that the newest snapshot covers.",
                raft.snapshot_index);
  write_peers(&raft, out);
  metrics_gauge(out, "kvserver_state_keys", "Keys in the state.", state.keys);
  metrics_gauge(out, "kvserver_state_bytes", "Total size of all keys and values in the state.", state.bytes);
  metrics_gauge(out, "kvserver_state_clients", "Clients in the deduplication table.", state.clients);
  metrics_ratio(out, "kvserver_store_used_ratio", "How near the data is to its limit by quota, memory or disk.",
                raft.store.thousandths);
  metrics_gauge(out, "kvserver_memory_limit_bytes", "Memory that the process may use; 0 without a limit.",
                sources->budget->memory_bytes != UINT64_MAX ? sources->budget->memory_bytes : 0);
  write_leases(sources->dkv, out);
}

static void write_refused(const struct raft_node_metrics *raft, const struct writer_metrics *writer,
                          struct buffer *out) {
  static const char name[] = "kvserver_raft_refused_total";
  const struct {
    const char *kind;
    const char *reason;
    uint64_t count;
  } rows[] = {{"write", "overloaded", writer->overloaded},
              {"write", "disk_full", writer->disk_full},
              {"write", "store_full", writer->store_full},
              {"read", "overloaded", raft->reads_overloaded}};
  metrics_family(out, name, METRIC_COUNTER, "Requests refused before anything was done.");
  for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
    const struct metric_label labels[] = {{"kind", rows[i].kind}, {"reason", rows[i].reason}, {NULL, NULL}};
    metrics_value(out, name, labels, rows[i].count);
  }
}

static void write_raft(const struct raft_node *node, const struct writer_metrics *writer, struct buffer *out) {
  const struct raft_node_metrics *raft = raft_node_metrics(node);
  metrics_counter(out, "kvserver_raft_elections_started_total", "Elections in which this node was a candidate.",
                  raft->elections_started);
  metrics_counter(out, "kvserver_raft_elections_won_total", "Elections that this node won.", raft->elections_won);
  metrics_counter(out, "kvserver_raft_leader_changes_total", "Leader changes that this node has noticed.",
                  raft->leader_changes);
  metrics_counter(out, "kvserver_raft_proposals_total", "Writes that this node accepted as leader.", writer->accepted);
  metrics_counter(out, "kvserver_raft_proposals_held_total",
                  "Writes that had to wait until earlier ones were replicated or applied.", writer->held);
  metrics_counter(out, "kvserver_raft_applied_total", "Entries applied since the process started.", raft->applied);
  write_refused(raft, writer, out);
  metrics_gauge(out, "kvserver_raft_writes_waiting", "Writes that wait for their result.",
                raft_node_writes_waiting(node));
  metrics_gauge(out, "kvserver_raft_reads_waiting", "Reads that wait for the leader, or for entries to be applied.",
                raft_node_reads_waiting(node));
  metrics_durations(out, "kvserver_raft_commit_duration_seconds",
                    "Leader only: time from appending an entry to committing it.", &raft->commit);
  metrics_durations(out, "kvserver_raft_apply_duration_seconds", "Time to apply one batch of entries.", &raft->apply);

  metrics_gauge(out, "kvserver_snapshot_bytes", "Size of the newest snapshot.", raft_node_snapshot_bytes(node));
  metrics_counter(out, "kvserver_snapshot_taken_total", "Snapshots that this node took.", raft->snapshots.taken);
  metrics_counter(out, "kvserver_snapshot_received_total", "Snapshots installed from a leader.",
                  raft->snapshots.installed);
  metrics_counter(out, "kvserver_snapshot_sent_total", "Complete snapshots sent to other members.",
                  raft->snapshots.sent);
  metrics_counter(out, "kvserver_snapshot_received_bytes_total", "Bytes of snapshots received.",
                  raft->snapshot_received_bytes);
  metrics_counter(out, "kvserver_snapshot_sent_bytes_total", "Bytes of snapshots sent.", raft->snapshot_sent_bytes);
  metrics_durations(out, "kvserver_snapshot_duration_seconds", "Time to take a snapshot.", &raft->snapshot);
}

static void write_log(const struct wal_metrics *log, struct buffer *out) {
  metrics_counter(out, "kvserver_wal_batches_total", "Batches written to the log.", log->batches);
  metrics_counter(out, "kvserver_wal_written_bytes_total", "Bytes written to the log.", log->bytes);
  metrics_counter(out, "kvserver_wal_segments_total", "Log segments started.", log->segments);
  metrics_durations(out, "kvserver_wal_append_duration_seconds", "Time to write one batch and sync it.", &log->append);
  metrics_durations(out, "kvserver_wal_fsync_duration_seconds", "Time of one fdatasync of the log.", &log->sync);
}

/* ---- requests ---- */

static void write_replays(struct distributedkv *dkv, struct buffer *out) {
  static const char name[] = "kvserver_replays_total";
  const struct kvsm_replays replays = gate_replays(dkv);
  metrics_family(out, name, METRIC_COUNTER, "Writes with a used seq or Idempotency-Key that got a stored response.");
  put(out, name, "kind", "same", replays.same);
  put(out, name, "kind", "older", replays.older);
}

static void write_operations(struct distributedkv *dkv, struct buffer *out) {
  static const char name[] = "kvserver_async_operations";
  struct opcache_metrics operations;
  dkv_operations(dkv, &operations);
  metrics_family(out, name, METRIC_GAUGE, "Asynchronous writes in memory: pending, or finished with a stored result.");
  put(out, name, "state", "pending", operations.pending);
  put(out, name, "state", "finished", operations.finished);
  metrics_gauge(out, "kvserver_async_operations_bytes", "Memory for all asynchronous writes and their results.",
                operations.bytes);
  metrics_counter(out, "kvserver_async_operations_taken_total", "Asynchronous writes accepted.",
                  operations.taken - operations.released);
}

static void write_requests(const struct httpapi_metrics *http, struct buffer *out) {
  metrics_family(out, "kvserver_http_requests_total", METRIC_COUNTER, "Responses by method, route and status.");
  for (size_t i = 0; i < http->routes_count; i++) {
    const struct httpapi_route_metrics *route = &http->routes[i];
    for (size_t j = 0; j < HTTPAPI_STATUSES; j++) {
      char status[STATUS_CHARS_MAX] = "other";
      const struct metric_label labels[] = {
          {"method", route->method}, {"route", route->route}, {"status", status}, {NULL, NULL}};
      if (httpapi_statuses[j] != 0) snprintf(status, sizeof status, "%d", httpapi_statuses[j]);
      if (route->answers[j] > 0) metrics_value(out, "kvserver_http_requests_total", labels, route->answers[j]);
    }
  }
  metrics_family(out, "kvserver_http_request_duration_seconds", METRIC_HISTOGRAM,
                 "Time from the start of a request's processing to its response, by method and route.");
  for (size_t i = 0; i < http->routes_count; i++) {
    const struct httpapi_route_metrics *route = &http->routes[i];
    const struct metric_label labels[] = {{"method", route->method}, {"route", route->route}, {NULL, NULL}};
    if (route->durations.count > 0)
      metrics_histogram(out, "kvserver_http_request_duration_seconds", labels, &route->durations);
  }
  metrics_gauge(out, "kvserver_http_requests_in_flight", "Requests that have no response yet.",
                http->requests_in_flight);
}

static void write_waits(const struct httpapi_metrics *http, struct buffer *out) {
  static const char name[] = "kvserver_requests_waiting";
  metrics_family(out, name, METRIC_GAUGE, "Requests that wait, by what they wait for.");
  for (int wait = WAIT_NONE + 1; wait < WAITS; wait++)
    put(out, name, "wait", wait_text((enum wait_name)wait), http->waiting[wait]);
  metrics_gauge(out, "kvserver_behind", "1 while this follower is behind, and lets the leader answer.",
                http->is_behind);
}

static void write_shares(const struct budget *budget, struct buffer *out) {
  static const char name[] = "kvserver_share_used_ratio";
  metrics_family(out, name, METRIC_GAUGE, "How near each share of the memory is to its current limit.");
  for (int i = 0; i < SHARES_FIRST_CACHE; i++) {
    const struct metric_label labels[] = {{"share", budget_share_text((enum share_name)i)}, {NULL, NULL}};
    metrics_thousandths(out, name, labels, budget->shares[i].used * 1000 / budget->shares[i].max);
  }
}

static void write_watchers(const struct metrics_sources *sources, struct buffer *out) {
  const struct history *history = gate_history(sources->dkv);
  const struct httpapi_metrics *http = httpapi_metrics(sources->api);
  metrics_counter(out, "kvserver_reads_passed_total",
                  "Reads that this follower sent to the leader, because it was behind.", http->passed_reads);
  metrics_gauge(out, "kvserver_watch_watchers", "Open watches of all APIs.", http->watchers);
  metrics_counter(out, "kvserver_watch_events_total", "Events sent to watchers.", http->watch_events);
  metrics_gauge(out, "kvserver_watch_history_first_index", "The first log index whose changes watchers can still get.",
                history_start(history) + 1);
  metrics_gauge(out, "kvserver_watch_history_bytes", "Memory for the changes that watchers can still get.",
                history_bytes(history));
  metrics_gauge(out, "kvserver_watch_previous_first_index",
                "The first log index from which the node has all entries that changes have replaced.",
                history_past_start(history) + 1);
  metrics_gauge(out, "kvserver_watch_previous_bytes", "Memory for the entries that the latest changes have replaced.",
                history_previous_bytes(history));
}

static void write_connections(const struct metrics_sources *sources, struct buffer *out) {
  metrics_gauge(out, "kvserver_http_connections", "Open connections.", http_server_connections(sources->http));
  metrics_gauge(out, "kvserver_http_connections_max", "Maximum number of client connections.",
                http_server_connections_max(sources->http));
  metrics_counter(out, "kvserver_http_connections_accepted_total", "Connections accepted.",
                  http_server_accepted(sources->http));
  metrics_counter(out, "kvserver_http_connections_refused_total", "Connections refused because there were too many.",
                  http_server_refused(sources->http));
}

/* ---- the process: the standard metrics of Prometheus clients; unreadable values are omitted ---- */

static bool read_proc(const char *path, char text[PROC_TEXT_MAX]) {
  int fd = open(path, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return false;
  ssize_t got = read(fd, text, PROC_TEXT_MAX - 1);
  close(fd);
  text[got > 0 ? got : 0] = '\0';
  return got > 0;
}

struct process_figures { /* 0: unknown */
  uint64_t resident_bytes, virtual_bytes, cpu_us, open_files, open_files_max, start_us;
};

/* The length of a response has an effect on a simulated run, so the figures of the real process must not enter it. */
static const struct process_figures simulated_process = {.resident_bytes = 16 << 20,
                                                         .virtual_bytes = 128 << 20,
                                                         .cpu_us = 123456,
                                                         .open_files = 16,
                                                         .open_files_max = 65536,
                                                         .start_us = 1700000000250000};

static void read_memory(struct process_figures *figures) {
  char text[PROC_TEXT_MAX];
  char *at = text;
  if (!read_proc("/proc/self/statm", text)) return;
  uint64_t total = strtoull(at, &at, 10); /* in pages */
  uint64_t resident = strtoull(at, &at, 10);
  uint64_t page_bytes = (uint64_t)sysconf(_SC_PAGESIZE);
  figures->resident_bytes = resident * page_bytes;
  figures->virtual_bytes = total * page_bytes;
}

static uint64_t count_open_files(void) {
  struct stat about;
  if (stat("/proc/self/fd", &about) == 0 && about.st_size > 0) return (uint64_t)about.st_size; /* since Linux 6.2 */
  DIR *directory = opendir("/proc/self/fd");
  uint64_t count = 0;
  if (directory == NULL) return 0;
  for (const struct dirent *entry; (entry = readdir(directory)) != NULL;)
    count += entry->d_name[0] != '.';
  closedir(directory);
  return count > 0 ? count - 1 : 0; /* does not count the file descriptor of `directory` */
}

static uint64_t clock_us(clockid_t clock) {
  struct timespec now;
  clock_gettime(clock, &now);
  return (uint64_t)now.tv_sec * US_PER_SECOND + (uint64_t)now.tv_nsec / 1000;
}

static uint64_t read_start_us(void) {
  char text[PROC_TEXT_MAX];
  if (!read_proc("/proc/self/stat", text)) return 0;
  const char *field = strrchr(text, ')'); /* the second field, a name in parentheses, can contain any character */
  for (int i = 2; field != NULL && i < START_TIME_FIELD; i++)
    field = strchr(field + 1, ' ');
  if (field == NULL) return 0;
  uint64_t tick_us = US_PER_SECOND / (uint64_t)sysconf(_SC_CLK_TCK);
  uint64_t boot_us = clock_us(CLOCK_REALTIME) - clock_us(CLOCK_BOOTTIME);
  uint64_t start_us = boot_us + strtoull(field, NULL, 10) * tick_us;
  /* The two clocks are not read at the same moment, so start_us varies between calls. Rounding to ticks hides this. */
  return (start_us + tick_us / 2) / tick_us * tick_us;
}

static struct process_figures read_process(void) {
  struct process_figures figures = {.open_files = count_open_files(), .start_us = read_start_us()};
  struct rusage usage;
  struct rlimit limit;
  read_memory(&figures);
  if (getrusage(RUSAGE_SELF, &usage) == 0) {
    uint64_t s = (uint64_t)usage.ru_utime.tv_sec + (uint64_t)usage.ru_stime.tv_sec;
    figures.cpu_us = s * US_PER_SECOND + (uint64_t)usage.ru_utime.tv_usec + (uint64_t)usage.ru_stime.tv_usec;
  }
  if (getrlimit(RLIMIT_NOFILE, &limit) == 0) figures.open_files_max = limit.rlim_cur;
  return figures;
}

static void write_process(struct process_figures figures, struct buffer *out) {
  if (figures.virtual_bytes > 0) {
    metrics_gauge(out, "process_resident_memory_bytes", "Resident memory of the process.", figures.resident_bytes);
    metrics_gauge(out, "process_virtual_memory_bytes", "Virtual memory of the process.", figures.virtual_bytes);
  }
  metrics_family(out, "process_cpu_seconds_total", METRIC_COUNTER, "CPU time of the process, user and system.");
  metrics_seconds(out, "process_cpu_seconds_total", NULL, figures.cpu_us);
  if (figures.open_files > 0) metrics_gauge(out, "process_open_fds", "Open file descriptors.", figures.open_files);
  if (figures.open_files_max > 0)
    metrics_gauge(out, "process_max_fds", "Limit for open file descriptors.", figures.open_files_max);
  if (figures.start_us == 0) return;
  metrics_family(out, "process_start_time_seconds", METRIC_GAUGE, "Process start time, in seconds since 1970.");
  metrics_seconds(out, "process_start_time_seconds", NULL, figures.start_us);
}

void metrics_write(const struct metrics_sources *sources, struct buffer *out) {
  write_build(sources->config, out);
  write_tls(sources->tls, out);
  write_status(sources, out);
  write_raft(sources->raft, sources->writer, out);
  if (sources->log != NULL) write_log(sources->log, out);
  write_replays(sources->dkv, out);
  write_operations(sources->dkv, out);
  write_requests(httpapi_metrics(sources->api), out);
  write_waits(httpapi_metrics(sources->api), out);
  write_shares(sources->budget, out);
  write_connections(sources, out);
  write_watchers(sources, out);
  metrics_durations(out, "kvserver_loop_turn_duration_seconds",
                    "Time of one turn of the event loop, excluding idle time.", io_loop_turns(sources->loop));
  metrics_counter(out, "kvserver_log_lines_dropped_total",
                  "Log lines that were dropped because stderr did not accept them.", log_dropped_total());
  metrics_counter(out, "kvserver_log_lines_suppressed_total",
                  "Log lines that were omitted because their event was too frequent.", log_suppressed_total());
  metrics_counter(out, "kvserver_hook_errors_total", "Errors of the hooks, including failures of their process.",
                  sources->hooks->errors);
  metrics_counter(out, "kvserver_hook_restarts_total", "Restarts of the process of the hooks after a failure.",
                  sources->hooks->restarts);
  write_process(sources->is_simulated ? simulated_process : read_process(), out);
}
