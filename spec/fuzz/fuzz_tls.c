/* libFuzzer target of TLS (src/tls/tls.h). The first byte of the input selects one of two tests:
 *
 *   - A server or a client receives the input. Its session fails with an error message, or waits for more bytes. The
 *     session never opens, because the input has no valid key exchange.
 *   - A client sends a request to a server, and the input selects bytes that are corrupted in transit. The server
 *     never reads data that the client has not sent. If no byte is corrupted, the server reads the whole request.
 *
 * All bytes arrive in pieces of random size. The first byte of the input is also the seed for these sizes. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/check.h"
#include "tls/certificate.h"
#include "tls/tls.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { PATH_CHARS = 64, ROUNDS_MAX = 64, HONEST_SHARE = 16 };

static const char request[] = "GET /kv/a HTTP/1.1\r\n\r\n";

static uint32_t draw(uint32_t *state, uint32_t below) {
  *state = *state * 1664525 + 1013904223;
  return (*state >> 8) % below;
}

static void write_file(char *path, const struct buffer *text) {
  snprintf(path, PATH_CHARS, "/tmp/fuzz_tls.XXXXXX");
  int fd = mkstemp(path);
  CHECK(fd >= 0 && write(fd, text->data, text->len) == (ssize_t)text->len && close(fd) == 0);
}

/* Creates a certificate for the member n1, and loads it as a node does. */
static struct tls *make_member(void) {
  struct certificate authority = {0};
  struct certificate member = {0};
  char ca[PATH_CHARS], cert[PATH_CHARS], key[PATH_CHARS];
  struct tls *tls;
  struct error err;
  certificate_create_authority(&authority);
  CHECK(certificate_create(&authority, "n1", "127.0.0.1", &member, &err) == STATUS_OK);
  write_file(ca, &authority.cert);
  write_file(cert, &member.cert);
  write_file(key, &member.key);
  CHECK(tls_create(&(struct tls_files){.cert = cert, .key = key, .ca = ca}, &tls, &err) == STATUS_OK);
  CHECK(unlink(ca) == 0 && unlink(cert) == 0 && unlink(key) == 0);
  certificate_deinit(&authority);
  certificate_deinit(&member);
  return tls;
}

/* Passes bytes to a session in pieces of random size, and appends the decrypted data to `plain`. Each piece is copied
 * to a block of exactly its size, so that the address sanitizer detects reads beyond its end. */
static void feed(struct tls_session *session, struct bytes in, uint32_t *random, struct buffer *plain) {
  for (size_t at = 0; at < in.len;) {
    size_t len = 1 + draw(random, (uint32_t)(in.len - at));
    uint8_t *copy = xmalloc(len);
    memcpy(copy, in.data + at, len);
    struct bytes piece = bytes_make(copy, len);
    uint8_t out[100];
    if (tls_state(session) == TLS_HANDSHAKE && draw(random, 4) != 0) { /* as on the handshake thread */
      size_t consumed = tls_handshake(session, piece);
      piece = bytes_make(copy + consumed, len - consumed);
    }
    for (size_t got; (got = tls_read(session, &piece, out, sizeof out)) > 0;)
      buffer_append(plain, out, got);
    CHECK(piece.len == 0 || tls_state(session) == TLS_ENDED || tls_state(session) == TLS_FAILED);
    free(copy);
    at += len;
  }
  if (tls_state(session) == TLS_FAILED) CHECK(tls_failure(session)[0] != '\0');
}

static void run_stranger(struct tls *tls, struct bytes in, bool is_server, uint32_t random) {
  struct tls_session *session = is_server ? tls_accept(tls) : tls_connect(tls, "127.0.0.1", "n1");
  struct buffer plain = {0};
  feed(session, in, &random, &plain);
  CHECK(plain.len == 0 && tls_state(session) != TLS_OPEN && tls_peer(session)[0] == '\0');
  tls_sent(session, tls_output(session).len);
  tls_close(session);
  buffer_deinit(&plain);
}

/* Moves the output of one session to the other. Returns whether there was any output. If there was, the function
 * consumes the first byte of `changes`. A value from 1 to 15 corrupts a random byte of the output; any other value has
 * no effect. */
static bool move(struct tls_session *from, struct tls_session *to, struct bytes *changes, uint32_t *random,
                 struct buffer *plain) {
  struct buffer sent = {0};
  buffer_append_bytes(&sent, tls_output(from));
  tls_sent(from, sent.len);
  if (sent.len > 0 && changes->len > 0) {
    if (changes->data[0] < 256 / HONEST_SHARE) sent.data[draw(random, (uint32_t)sent.len)] ^= changes->data[0];
    *changes = bytes_make(changes->data + 1, changes->len - 1);
  }
  bool any = sent.len > 0;
  feed(to, buffer_view(&sent), random, plain);
  buffer_deinit(&sent);
  return any;
}

static void run_pair(struct tls *tls, struct bytes changes, uint32_t random) {
  struct tls_session *client = tls_connect(tls, "127.0.0.1", "n1");
  struct tls_session *server = tls_accept(tls);
  struct buffer read = {0};
  struct buffer none = {0};
  bool is_honest = true;
  for (size_t i = 0; i < changes.len; i++)
    is_honest = is_honest && (changes.data[i] == 0 || changes.data[i] >= 256 / HONEST_SHARE);
  size_t written = 0;
  for (int round = 0; round < ROUNDS_MAX; round++) {
    written += tls_write(client, bytes_make(request + written, sizeof request - 1 - written));
    bool any = move(client, server, &changes, &random, &read);
    any = move(server, client, &changes, &random, &none) || any;
    if (!any) break;
  }
  CHECK(none.len == 0 && read.len <= sizeof request - 1);
  CHECK(read.len == 0 || memcmp(read.data, request, read.len) == 0);
  if (is_honest) CHECK(read.len == sizeof request - 1 && strcmp(tls_peer(server), "n1") == 0);
  tls_close(client);
  tls_close(server);
  buffer_deinit(&read);
  buffer_deinit(&none);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  static struct tls *tls;
  if (tls == NULL) tls = make_member();
  if (size < 2) return 0;
  struct bytes in = bytes_make(data + 1, size - 1);
  if (data[0] % 4 == 0)
    run_pair(tls, in, data[0]);
  else
    run_stranger(tls, in, data[0] % 2 == 0, data[0]);
  return 0;
}
