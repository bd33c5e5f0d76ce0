#include "io/unix_socket.h"

#include <errno.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

enum { SOCKET_MODE = 0600, NOBODY_UID = 65534 };

static enum status failed(struct error *err, const char *path, int code) {
  return error_set(err, STATUS_IO, "%s: %s", path, errno_text(code).text);
}

static int open_socket(void) {
  return socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
}

/* Returns true if no process listens on this socket any more. The system refuses a connection only in that case, not
 * when the listener is busy. */
static bool is_stale(const struct sockaddr_un *address) {
  int fd = open_socket();
  if (fd < 0) return false;
  int result = connect(fd, (const struct sockaddr *)address, sizeof *address);
  bool refused = result != 0 && errno == ECONNREFUSED;
  close(fd);
  return refused;
}

static enum status remove_stale(const struct sockaddr_un *address, struct error *err) {
  const char *path = address->sun_path;
  struct stat about;
  if (lstat(path, &about) != 0) return failed(err, path, errno);
  if (!S_ISSOCK(about.st_mode))
    return error_set(err, STATUS_IO,
                     "%s: this path exists and is not a socket; move the file away, or choose another path", path);
  if (!is_stale(address))
    return error_set(err, STATUS_IO,
                     "%s: another process listens on this socket; stop that process, or choose another path", path);
  return unlink(path) == 0 ? STATUS_OK : failed(err, path, errno);
}

/* Binds a socket to which only this user can connect. On Linux, bind gives the file the mode of the socket. So other
 * users can never connect, and the umask of the process need not be changed. */
static enum status bind_private(int fd, const struct sockaddr_un *address, struct error *err) {
  if (fchmod(fd, SOCKET_MODE) != 0) return failed(err, address->sun_path, errno);
  if (bind(fd, (const struct sockaddr *)address, sizeof *address) == 0) return STATUS_OK;
  if (errno != EADDRINUSE) return failed(err, address->sun_path, errno);
  enum status status = remove_stale(address, err);
  if (status != STATUS_OK) return status;
  if (bind(fd, (const struct sockaddr *)address, sizeof *address) == 0) return STATUS_OK;
  return failed(err, address->sun_path, errno);
}

enum status io_unix_bind(const char *path, int *out, struct error *err) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  _Static_assert(sizeof address.sun_path == IO_UNIX_PATH_BYTES_MAX + 1, "the limit must match sun_path");
  size_t len = strlen(path);
  if (len > IO_UNIX_PATH_BYTES_MAX)
    return error_set(err, STATUS_TOO_LARGE, "%s: the path of a socket must have at most %d bytes", path,
                     IO_UNIX_PATH_BYTES_MAX);
  memcpy(address.sun_path, path, len);
  int fd = open_socket();
  if (fd < 0) return failed(err, path, errno);
  enum status status = bind_private(fd, &address, err);
  if (status == STATUS_OK)
    *out = fd;
  else
    close(fd);
  return status;
}

enum status io_unix_send(const char *address, struct bytes text, struct error *err) {
  struct sockaddr_un to = {.sun_family = AF_UNIX};
  size_t len = strlen(address);
  if (address[0] != '/' && address[0] != '@')
    return error_set(err, STATUS_INVALID, "%s: expected an absolute path, or @ and a name", address);
  if (len > IO_UNIX_PATH_BYTES_MAX)
    return error_set(err, STATUS_TOO_LARGE, "%s: the address of a socket must have at most %d bytes", address,
                     IO_UNIX_PATH_BYTES_MAX);
  memcpy(to.sun_path, address, len);
  if (address[0] == '@') to.sun_path[0] = '\0'; /* the name of an abstract socket begins with NUL */
  int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return failed(err, address, errno);
  socklen_t to_bytes = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len);
  ssize_t sent = sendto(fd, text.data, text.len, MSG_NOSIGNAL | MSG_DONTWAIT, (const struct sockaddr *)&to, to_bytes);
  int code = errno;
  close(fd);
  if (sent >= 0) return STATUS_OK;
  enum status status = failed(err, address, code);
  return code == EAGAIN ? STATUS_OVERLOADED : status;
}

bool io_unix_peer(int fd, uint32_t *uid, uint32_t *pid) {
  struct ucred peer;
  socklen_t peer_bytes = sizeof peer;
  if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &peer_bytes) != 0) return false;
  *uid = peer.uid;
  *pid = (uint32_t)peer.pid;
  return true;
}

/* Returns whether the listener with this user id owns the directory of its socket.
 *
 * Since version 257, systemd stores the files of a DynamicUser as those of nobody, and only the service sees them as
 * its own, through an id-mapped mount. A user without this mount cannot create a socket that belongs to nobody. If
 * others can write to the directory, they could exchange the socket between the connection and this check. */
static bool owns_directory(uint32_t uid, const char *path) {
  char directory[IO_UNIX_PATH_BYTES_MAX + 2] = "./";
  const char *slash = strrchr(path, '/');
  struct stat about;
  if (slash != NULL) snprintf(directory, sizeof directory, "%.*s", (int)(slash - path) + 1, path);
  if (stat(directory, &about) != 0) return false;
  if (about.st_uid == uid) return true;
  if (about.st_uid != NOBODY_UID || (about.st_mode & (S_IWGRP | S_IWOTH)) != 0) return false;
  return lstat(path, &about) == 0 && S_ISSOCK(about.st_mode) && about.st_uid == NOBODY_UID;
}

enum status io_unix_check_peer(int fd, const char *path, struct error *err) {
  uint32_t uid, pid;
  if (!io_unix_peer(fd, &uid, &pid)) return failed(err, path, errno);
  if (uid == geteuid() || uid == 0) return STATUS_OK;
  if (geteuid() == 0 && owns_directory(uid, path)) return STATUS_OK;
  return error_set(
      err, STATUS_INVALID,
      "%s: this socket belongs to a process of another user (uid %u); check the path, or run the command as that user",
      path, (unsigned)uid);
}
