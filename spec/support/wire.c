/* Creates test hosts, and carries their IP packets with delay, loss and a limited rate. spec/support/hosts.lua runs it.
 *
 * `wire N` creates N network namespaces. Host i (from 1) has the TUN device wire0, and receives the packets for
 * 10.77.x.i. The first line of the output lists the descriptors of the namespaces, for use as /proc/PID/fd/NUMBER.
 *
 * Each line of the input names one direction of a link, and can change its settings:
 *
 *     FROM TO [DELAY_MS LOSS MBIT_PER_S QUEUE_MS]
 *
 * The reply is the number of the line, and the bytes that this direction has delivered. The program exits at the end
 * of its input. It replaces tc-netem, which the kernels of many containers and virtual machines lack. */
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum {
  HOSTS_MAX = 16,
  MTU = 1500,
  IP_HEADER_BYTES = 20, /* the last byte of the header is the last byte of the destination address */
  BURST = 64,           /* packets per host or link and turn, so that a busy link does not delay the others */
  WAIT_MS_MAX = 999
};

struct packet {
  struct packet *next;
  double due_ms;
  size_t len;
  unsigned char data[];
};

struct link {
  double delay_ms;
  double loss;          /* the probability that a packet is lost */
  double mbit;          /* per second; 0: unlimited */
  double queue_ms;      /* a packet that would wait longer for its turn is dropped */
  double busy_until_ms; /* when the last accepted packet will have been sent */
  unsigned long long delivered_bytes;
  struct packet *first, *last;
};

static struct link links[HOSTS_MAX + 1][HOSTS_MAX + 1]; /* by sender and receiver */
static struct pollfd fds[HOSTS_MAX + 1];                /* the input, then the devices of the hosts */
static int hosts;

static _Noreturn void fail(const char *why) {
  fprintf(stderr, "%s\n", why);
  exit(EXIT_FAILURE);
}

static int must(int result, const char *what) {
  if (result >= 0) return result;
  perror(what);
  exit(EXIT_FAILURE);
}

static double now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (double)now.tv_sec * 1e3 + (double)now.tv_nsec / 1e6;
}

static void enqueue(struct link *link, const unsigned char *data, size_t len) {
  double now = now_ms();
  if (link->busy_until_ms < now || link->mbit == 0) link->busy_until_ms = now;
  if (drand48() < link->loss || link->busy_until_ms - now > link->queue_ms) return;
  if (link->mbit > 0) link->busy_until_ms += (double)len * 8 / (link->mbit * 1e3);
  struct packet *packet = malloc(sizeof *packet + len);
  if (packet == NULL) fail("out of memory");
  *packet = (struct packet){.due_ms = link->busy_until_ms + link->delay_ms, .len = len};
  memcpy(packet->data, data, len);
  *(link->first == NULL ? &link->first : &link->last->next) = packet;
  link->last = packet;
}

static void receive(int from) {
  for (int i = 0; i < BURST; i++) {
    unsigned char data[MTU];
    ssize_t len = read(fds[from].fd, data, sizeof data);
    if (len < IP_HEADER_BYTES) return;
    bool is_ipv4 = data[0] >> 4 == 4;
    int to = data[IP_HEADER_BYTES - 1];
    if (is_ipv4 && to >= 1 && to <= hosts) enqueue(&links[from][to], data, (size_t)len);
  }
}

/* Delivers the packets that are due. Returns the milliseconds until the next one. */
static double deliver(void) {
  double now = now_ms(), next_ms = now + WAIT_MS_MAX;
  for (int from = 1; from <= hosts; from++) {
    for (int to = 1; to <= hosts; to++) {
      struct link *link = &links[from][to];
      for (int i = 0; i < BURST && link->first != NULL && link->first->due_ms <= now; i++) {
        struct packet *packet = link->first;
        if (write(fds[to].fd, packet->data, packet->len) > 0) link->delivered_bytes += packet->len;
        link->first = packet->next;
        free(packet);
      }
      if (link->first != NULL && link->first->due_ms < next_ms) next_ms = link->first->due_ms;
    }
  }
  now = now_ms();
  return next_ms > now ? next_ms - now : 0;
}

static void run_command(void) {
  static unsigned lines;
  char line[256], *rest = NULL;
  if (fgets(line, sizeof line, stdin) == NULL) exit(EXIT_SUCCESS);
  long from = strtol(line, &rest, 10);
  long to = strtol(rest, &rest, 10);
  if (from < 1 || from > hosts || to < 1 || to > hosts) fail("expected the numbers of two hosts");
  struct link *link = &links[from][to];
  if (*rest != '\n') {
    link->delay_ms = strtod(rest, &rest);
    link->loss = strtod(rest, &rest);
    link->mbit = strtod(rest, &rest);
    link->queue_ms = strtod(rest, &rest);
  }
  printf("%u %llu\n", ++lines, link->delivered_bytes);
}

int main(int argc, char **argv) {
  long count = argc == 2 ? strtol(argv[1], NULL, 10) : 0;
  if (count < 1 || count > HOSTS_MAX) fail("expected the number of hosts, from 1 to 16");
  hosts = (int)count;
  setvbuf(stdin, NULL, _IONBF, 0); /* ppoll would not see a line in the buffer */
  setvbuf(stdout, NULL, _IOLBF, 0);
  fds[0] = (struct pollfd){.fd = STDIN_FILENO, .events = POLLIN};
  for (int i = 1; i <= hosts; i++) {
    must(unshare(CLONE_NEWNET), "cannot create a network namespace");
    fds[i] = (struct pollfd){.fd = must(open("/dev/net/tun", O_RDWR | O_NONBLOCK), "/dev/net/tun"), .events = POLLIN};
    struct ifreq device = {.ifr_name = "wire0", .ifr_flags = IFF_TUN | IFF_NO_PI};
    must(ioctl(fds[i].fd, TUNSETIFF, &device), "cannot create a TUN device");
    printf("%d%c", must(open("/proc/self/ns/net", O_RDONLY), "/proc/self/ns/net"), i < hosts ? ' ' : '\n');
  }
  for (;;) {
    struct timespec timeout = {.tv_nsec = (long)(deliver() * 1e6)};
    if (ppoll(fds, (nfds_t)hosts + 1, &timeout, NULL) <= 0) continue;
    if (fds[0].revents != 0) run_command();
    for (int i = 1; i <= hosts; i++)
      if (fds[i].revents != 0) receive(i);
  }
}
