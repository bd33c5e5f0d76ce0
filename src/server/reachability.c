#include "server/reachability.h"

#include "base/check.h"
#include "base/log.h"
#include "http/server/server.h"
#include "io/names.h"
#include "io/tcp.h"
#include "tls/tls.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

enum {
  INTERVAL_MS_MIN = 1500,    /* between two reports; TCP can repeat a lost SYN in this time */
  REPORTS_PER_CHECK = 40,    /* without a sign of trouble */
  REPORTS_PER_SUSPICION = 6, /* with such signs, until a check fails; `ufw limit` admits 5 connections in 30 s */
  FAILURES_MAX = 4,          /* in a row; by then the leader has checked its possible successors, too */
  REPORTS_BEFORE_PAUSE = 60, /* with a failed check; see is_paused */
  REPORTS_PER_PAUSE = 40,    /* shorter than the time between pauses, so that the followers' checks overlap */
  VALID_INTERVALS = 3,       /* a finding is dropped if no report confirms it for this long */
  BUSY_ARRIVALS = 128,       /* new connections per interval; a flood can overflow the kernel's queue */
  RAPID_PAUSE_MS = 10,       /* see try_rapidly */
  RAPID_CHECKS = 16,         /* at once, so that each has time for a long round trip */
  EXPIRY_MARGIN_S = 10       /* a successor needs its certificate until it has connected to all members */
};

/* The bits of a report. They are sent to other members, so their values must not change. */
enum { REPORT_PRESENT = 1, REPORT_INVITES = 2, REPORT_EXPIRED = 4, REPORT_RECEIVER_FAILS = 8, REPORT_SUSPECTED = 16 };

/* An attempt to connect to a voter. */
struct check {
  struct voter *voter;
  struct io_tcp *tcp; /* owned; NULL: the check is not in progress */
};

struct voter {
  uint64_t number;
  uint64_t report_due_ms;    /* when this node, as the leader, sends the next report */
  uint64_t heard_ms;         /* when the voter's last report arrived */
  uint64_t reports;          /* how many have arrived */
  bool is_suspected;         /* there was a sign of trouble since the last report */
  uint64_t trusted_until;    /* such signs are ignored until `reports` has this value */
  struct check first;        /* the first attempt; it stays open, because a slow link or a dead address can delay it */
  struct check retry;        /* begins anew in each further interval, because TCP repeats a SYN ever more rarely */
  bool awaits_connection;    /* the last check has not succeeded */
  uint64_t checked_ms;       /* when the last check began */
  uint64_t passed_ms;        /* `checked_ms` at the last success */
  uint64_t failures;         /* the number of reports in a row at which the voter accepted no connections */
  uint64_t failing_ms;       /* when the interval before the first of these reports began */
  struct error why;          /* of the last failure */
  char ip[IO_ADDRESS_CHARS]; /* of the last check that has ended */

  struct check rapid[RAPID_CHECKS]; /* a ring; see try_rapidly */
  uint64_t rapid_count;
};

struct reachability {
  struct io_loop *loop;
  struct raft_node *node;
  const struct tls *tls;
  struct io_timer *rapid_timer;     /* owned */
  struct voter voters[MEMBERS_MAX]; /* by position in the list of members */
  bool has_room;                    /* enough connections are free for a check from each member */
  uint64_t arrivals, arrivals_ms;   /* the server's count of new connections at this time */
  uint64_t flooded_until_ms;
  uint64_t suspected_until_ms; /* a follower cannot connect to this leader, so the others should check it, too */
};

static uint64_t interval_ms(const struct reachability *reachability) {
  uint64_t election_ms = raft_node_core(reachability->node)->config.election_min_ms;
  return election_ms > INTERVAL_MS_MIN ? election_ms : INTERVAL_MS_MIN;
}

/* ---- checks ---- */

static void end_check(void *context) {
  struct check *check = context;
  if (check->tcp == NULL) return;
  snprintf(check->voter->ip, sizeof check->voter->ip, "%s", io_tcp_dialed_ip(check->tcp));
  io_tcp_close(check->tcp);
  check->tcp = NULL;
}

static void hang_up(struct voter *voter) {
  end_check(&voter->first);
  end_check(&voter->retry);
  for (size_t i = 0; i < RAPID_CHECKS; i++)
    end_check(&voter->rapid[i]);
}

static void on_connected(void *context) {
  struct voter *voter = ((struct check *)context)->voter;
  voter->awaits_connection = false;
  voter->passed_ms = voter->checked_ms;
  voter->failures = 0;
  hang_up(voter);
}

static void on_data(void *context, struct bytes data) {
  (void)data;
  on_connected(context);
}

static void on_closed(void *context, const char *why) {
  struct check *check = context;
  error_set(&check->voter->why, STATUS_IO, "%s", why);
  end_check(check);
}

static const struct node_address *address_of(const struct reachability *reachability, const struct voter *voter) {
  const struct member *member = members_find_number(raft_node_members(reachability->node), voter->number);
  const struct node_address *at = raft_node_address(reachability->node, member->at.id);
  return at != NULL ? at : &member->at;
}

static void dial(struct reachability *reachability, struct voter *voter, struct check *check) {
  static const struct io_tcp_events events = {
      .on_data = on_data, .on_end = end_check, .on_closed = on_closed, .on_writable = on_connected};
  const struct node_address *at = address_of(reachability, voter);
  end_check(check);
  *check = (struct check){voter, io_connect(reachability->loop, at->host, at->port, &events, check)};
}

static void begin_check(struct reachability *reachability, struct voter *voter) {
  error_set(&voter->why, STATUS_TIMEOUT, "the attempt to connect has timed out");
  voter->awaits_connection = true;
  voter->checked_ms = io_loop_now_ms(reachability->loop);
  dial(reachability, voter, voter->first.tcp == NULL ? &voter->first : &voter->retry);
}

/* A rate limit such as `ufw limit` counts the refused attempts, too, so checks without a pause would keep it in force
 * forever. During a pause, the last failure stands, but is too old to justify a change of leader. */
static bool is_paused(const struct voter *voter) {
  return voter->awaits_connection &&
         voter->failures % (REPORTS_BEFORE_PAUSE + REPORTS_PER_PAUSE) >= REPORTS_BEFORE_PAUSE;
}

/* Returns NULL unless `number` is another voter. */
static struct voter *find_voter(struct reachability *reachability, uint64_t number) {
  const struct members *members = raft_node_members(reachability->node);
  const struct member *member = members_find_number(members, number);
  if (member == NULL || member->role != MEMBER_VOTER) return NULL;
  if (number == raft_node_core(reachability->node)->config.self) return NULL;
  struct voter *voter = &reachability->voters[member - members->list];
  if (voter->number != number) {
    hang_up(voter);
    *voter = (struct voter){.number = number};
  }
  return voter;
}

/* While a crowd of clients exhausts a rate limit, the firewall drops most attempts, but not all. Another leader would
 * not help, because the crowd would follow. So a follower makes many attempts before it counts its leader as closed.
 * Some limits count failed attempts, too (see is_paused), so it waits for the last interval, and stops at a refusal. */
static void try_rapidly(void *context) {
  struct reachability *reachability = context;
  struct voter *leader = find_voter(reachability, raft_node_core(reachability->node)->leader);
  if (leader == NULL || leader->failures != FAILURES_MAX - 1 || leader->first.tcp == NULL) return;
  if (io_loop_now_ms(reachability->loop) >= leader->heard_ms + INTERVAL_MS_MIN) return;
  dial(reachability, leader, &leader->rapid[leader->rapid_count++ % RAPID_CHECKS]);
  io_timer_arm(reachability->rapid_timer, RAPID_PAUSE_MS);
}

/* Returns a bit for the position of each voter, except `suspect`, that has passed a check since `since_ms`. */
static uint64_t passed_since(struct reachability *reachability, const struct voter *suspect, uint64_t since_ms) {
  const struct raft_members *members = &raft_node_core(reachability->node)->members;
  uint64_t passed = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    const struct voter *voter = find_voter(reachability, members->list[i].number);
    if (voter != NULL && voter != suspect && voter->passed_ms >= since_ms) passed |= UINT64_C(1) << i;
  }
  return passed;
}

void reachability_suspect(struct reachability *reachability, uint64_t number) {
  struct voter *voter = find_voter(reachability, number);
  if (voter != NULL) voter->is_suspected = true;
}

bool reachability_is_closed(struct reachability *reachability, uint64_t number) {
  const struct voter *voter = find_voter(reachability, number);
  return voter != NULL && voter->failures >= FAILURES_MAX;
}

/* ---- this node ---- */

/* tls_expires_at also covers the CA for clients, which members do not use. So check the node's certificate, too. */
static bool has_expired(const struct tls *tls) {
  struct error err;
  return tls != NULL && tls_expires_at(tls) <= time(NULL) && tls_check_own(tls, &err) != STATUS_OK;
}

static bool expires_soon(const struct tls *tls) {
  if (tls == NULL) return false;
  int64_t left_s = tls_expires_at(tls) - time(NULL);
  return left_s >= 0 && left_s <= EXPIRY_MARGIN_S;
}

void reachability_observe(struct reachability *reachability, const struct http_server *http) {
  const uint64_t now_ms = io_loop_now_ms(reachability->loop);
  const uint64_t arrivals = http_server_accepted(http) + http_server_refused(http);
  const size_t max = http_server_connections_max(http);
  /* A single address is refused before the limit is reached. */
  reachability->has_room =
      http_server_connections(http) + raft_node_members(reachability->node)->count <= max - max / CLIENT_SHARE;
  if (arrivals - reachability->arrivals >= BUSY_ARRIVALS) reachability->flooded_until_ms = now_ms + INTERVAL_MS_MIN;
  if (now_ms < reachability->arrivals_ms + INTERVAL_MS_MIN) return;
  reachability->arrivals = arrivals;
  reachability->arrivals_ms = now_ms;
}

static uint8_t own_report(const struct reachability *reachability, bool receiver_fails) {
  uint8_t report = REPORT_PRESENT;
  if (receiver_fails) report |= REPORT_RECEIVER_FAILS;
  if (io_loop_now_ms(reachability->loop) < reachability->suspected_until_ms) report |= REPORT_SUSPECTED;
  if (has_expired(reachability->tls))
    report |= REPORT_EXPIRED;
  else if (reachability->has_room && io_loop_now_ms(reachability->loop) >= reachability->flooded_until_ms)
    report |= REPORT_INVITES;
  return report;
}

/* ---- reports ---- */

uint8_t reachability_report(struct reachability *reachability, uint64_t number) {
  const uint64_t now_ms = io_loop_now_ms(reachability->loop);
  struct voter *voter = find_voter(reachability, number);
  if (voter == NULL || now_ms < voter->report_due_ms) return 0;
  voter->report_due_ms = now_ms + interval_ms(reachability);
  if (voter->failures == 0) return own_report(reachability, false);
  /* A leader that can connect to nobody is probably at fault itself. */
  const bool reaches_others = passed_since(reachability, voter, voter->failing_ms) != 0;
  for (size_t i = 0; i < MEMBERS_MAX && !reaches_others; i++)
    reachability->voters[i].is_suspected = true;
  return own_report(reachability, reaches_others);
}

/* Ends the interval since the voter's previous report, and counts it if the voter has accepted no connection. */
static void judge(struct reachability *reachability, struct voter *voter, uint8_t report) {
  bool has_failed = (report & REPORT_INVITES) && voter->awaits_connection;
  if (!has_failed || is_paused(voter)) hang_up(voter);
  voter->awaits_connection = has_failed;
  if (report & REPORT_EXPIRED) {
    has_failed = true;
    error_set(&voter->why, STATUS_INVALID, "its certificate has expired");
  }
  if (voter->failures == 0) voter->failing_ms = voter->heard_ms;
  voter->failures = has_failed ? voter->failures + 1 : 0;
  if (voter->failures != FAILURES_MAX) return;
  const struct node_address *at = address_of(reachability, voter);
  char address[ADDRESS_CHARS_MAX];
  node_address_format(at, address);
  LOG_WARN("raft", "new_connections_fail", LOG_STR("peer", at->id), LOG_STR("address", address),
           LOG_STR("why", voter->why.text), LOG_STR("ip", voter->ip));
}

/* Tells the Raft node what this follower has found. A successor needs new connections to a majority, so the other
 * voters are checked, too. This begins as late as possible, because their firewalls may be about to close. */
static void review_succession(struct reachability *reachability, const struct voter *leader, uint8_t report) {
  const struct raft *core = raft_node_core(reachability->node);
  const uint64_t until_ms = io_loop_now_ms(reachability->loop) + VALID_INTERVALS * interval_ms(reachability);
  const bool is_closed = (report & REPORT_RECEIVER_FAILS) || has_expired(reachability->tls);
  const bool could_lead = !is_closed && !expires_soon(reachability->tls);
  /* A success counts for a while, or the checks would use up a rate limit just before the successor has to connect. */
  const uint64_t valid_ms = REPORTS_PER_SUSPICION * interval_ms(reachability);
  const uint64_t since_ms =
      leader->heard_ms > leader->failing_ms + valid_ms ? leader->heard_ms - valid_ms : leader->failing_ms;
  const uint64_t reached = passed_since(reachability, leader, since_ms) | raft_own_bit(core);
  const bool could_replace =
      could_lead && leader->failures >= FAILURES_MAX && !is_paused(leader) && raft_is_quorum(core, reached);
  raft_node_set_reachability(reachability->node, is_closed, could_replace, until_ms);
  if (!could_lead || leader->failures < FAILURES_MAX - 1 || is_paused(leader)) return;
  for (uint8_t i = 0; i < core->members.count; i++) {
    struct voter *other = find_voter(reachability, core->members.list[i].number);
    if (other != NULL && other != leader && other->passed_ms < since_ms) begin_check(reachability, other);
  }
}

static void check_if_due(struct reachability *reachability, struct voter *voter, uint8_t report) {
  const bool leads = raft_leads(raft_node_core(reachability->node));
  const bool has_sign = voter->is_suspected || (report & (leads ? REPORT_RECEIVER_FAILS : REPORT_SUSPECTED));
  const bool follows_sign = has_sign && voter->reports >= voter->trusted_until;
  voter->is_suspected = false;
  if (!(report & REPORT_INVITES) || is_paused(voter)) return;
  if (follows_sign) voter->trusted_until = voter->reports + REPORTS_PER_SUSPICION;
  if (follows_sign || voter->failures > 0 || voter->reports % REPORTS_PER_CHECK == 0) begin_check(reachability, voter);
}

uint8_t reachability_receive(struct reachability *reachability, uint64_t number, uint8_t report) {
  const struct raft *core = raft_node_core(reachability->node);
  const uint64_t now_ms = io_loop_now_ms(reachability->loop);
  struct voter *voter = find_voter(reachability, number);
  if (voter == NULL || (!raft_leads(core) && number != core->leader)) return 0;
  /* After a pause, several reports arrive at once, and leave a check no time. */
  if (now_ms < voter->heard_ms + INTERVAL_MS_MIN / 2) return 0;
  if (now_ms > voter->heard_ms + VALID_INTERVALS * interval_ms(reachability)) voter->failures = 0;
  judge(reachability, voter, report);
  if (!raft_leads(core)) review_succession(reachability, voter, report);
  voter->heard_ms = now_ms;
  voter->reports++;
  if (raft_leads(core) && (report & REPORT_RECEIVER_FAILS))
    reachability->suspected_until_ms = now_ms + VALID_INTERVALS * interval_ms(reachability);
  check_if_due(reachability, voter, report);
  if (voter->failures > 0) io_timer_arm(reachability->rapid_timer, RAPID_PAUSE_MS);
  return raft_leads(core) ? 0 : own_report(reachability, voter->failures > 0 && !is_paused(voter));
}

struct reachability *reachability_create(struct io_loop *loop, struct raft_node *node, const struct tls *tls) {
  struct reachability *reachability = xcalloc(1, sizeof *reachability);
  reachability->loop = loop;
  reachability->node = node;
  reachability->tls = tls;
  reachability->rapid_timer = io_timer_create(loop, try_rapidly, reachability);
  return reachability;
}

void reachability_destroy(struct reachability *reachability) {
  for (size_t i = 0; i < MEMBERS_MAX; i++)
    hang_up(&reachability->voters[i]);
  io_timer_destroy(reachability->rapid_timer);
  free(reachability);
}
