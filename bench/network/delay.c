// `delay PORT TARGET MICROSECONDS` is a loopback TCP proxy that delays each server response to
// simulate network latency. It's written in C because Node.js timers only have millisecond
// precision, and a Node.js proxy would take CPU time away from the programs being measured.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/select.h>
#include <time.h>
#include <unistd.h>

enum { SOCKETS_MAX = 4096, EVENTS_MAX = 64, SECOND_NS = 1000000000 };

// The answers that are held back, oldest first. An empty one ends the connection. `client` is -1 if it has left.
static struct answer {
  struct answer *next;
  int64_t due_ns;
  int client;
  size_t size;
  char bytes[];
} *first, *last;

// Indexed by file descriptor. `peer` is the other socket of the connection, or 0 after it has closed.
static struct {
  int peer;
  bool is_server;
} sockets[SOCKETS_MAX];

static int poller;

static int64_t now_ns(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (int64_t)time.tv_sec * SECOND_NS + time.tv_nsec;
}

static struct sockaddr_in loopback(const char *port) {
  return (struct sockaddr_in){AF_INET, htons(atoi(port)), {htonl(INADDR_LOOPBACK)}, {0}};
}

static void watch(int fd, int peer, bool is_server) {
  if (fd < 0 || fd >= SOCKETS_MAX) errx(1, "too many sockets");
  sockets[fd].peer = peer;
  sockets[fd].is_server = is_server;
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN, {.fd = fd}});
}

static void open_connection(int listener, struct sockaddr_in target) {
  int client = accept(listener, NULL, NULL), server = socket(AF_INET, SOCK_STREAM, 0);
  if (connect(server, (void *)&target, sizeof target)) err(1, "connect");
  watch(client, server, false);
  watch(server, client, true);
}

static void close_socket(int fd) {
  for (struct answer *answer = first; answer; answer = answer->next)
    if (answer->client == fd) answer->client = -1;
  sockets[fd].peer = 0;
  close(fd);
}

static void hold_back(int client, const char *bytes, size_t size, int64_t delay_ns) {
  struct answer *answer = malloc(sizeof *answer + size);
  if (!answer) err(1, "malloc");
  *answer = (struct answer){NULL, now_ns() + delay_ns, client, size};
  memcpy(answer->bytes, bytes, size);
  if (first) last->next = answer;
  else first = answer;
  last = answer;
}

static void forward(int fd, int64_t delay_ns) {
  static char bytes[65536];
  int peer = sockets[fd].peer;
  if (!peer) return;
  ssize_t size = recv(fd, bytes, sizeof bytes, 0);
  if (size < 0) size = 0;
  if (sockets[fd].is_server) {
    hold_back(peer, bytes, size, delay_ns);
    if (size == 0) epoll_ctl(poller, EPOLL_CTL_DEL, fd, NULL);
  } else if (size > 0) {
    send(peer, bytes, size, MSG_NOSIGNAL);
  } else {
    close_socket(fd);
    close_socket(peer);
  }
}

// Sends the answers that are due. Then sleeps until the next one is due, or until a socket is ready.
static void send_and_sleep(void) {
  int64_t left_ns = 0;
  while (first && (left_ns = first->due_ns - now_ns()) <= 0) {
    struct answer *answer = first;
    if (answer->size == 0) shutdown(answer->client, SHUT_RDWR);
    else send(answer->client, answer->bytes, answer->size, MSG_NOSIGNAL);
    first = answer->next;
    free(answer);
  }
  // The timeout of epoll_wait has only whole milliseconds.
  struct timespec left = {left_ns / SECOND_NS, left_ns % SECOND_NS};
  fd_set ready;
  FD_ZERO(&ready);
  FD_SET(poller, &ready);
  pselect(poller + 1, &ready, NULL, NULL, first ? &left : NULL, NULL);
}

int main(int count, char **words) {
  if (count != 4) errx(64, "usage: delay PORT TARGET MICROSECONDS");
  struct sockaddr_in address = loopback(words[1]), target = loopback(words[2]);
  int64_t delay_ns = atoll(words[3]) * 1000;
  // By default, Linux may end each sleep 50 microseconds late.
  prctl(PR_SET_TIMERSLACK, 1);
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  poller = epoll_create1(0);
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
  if (bind(listener, (void *)&address, sizeof address) || listen(listener, SOMAXCONN)) err(1, "listen");
  watch(listener, 0, false);
  for (;;) {
    send_and_sleep();
    struct epoll_event events[EVENTS_MAX];
    int ready = epoll_wait(poller, events, EVENTS_MAX, 0);
    bool has_client = false;
    for (int i = 0; i < ready; i++) {
      if (events[i].data.fd == listener) has_client = true;
      else forward(events[i].data.fd, delay_ns);
    }
    // A new socket may get the number of one that has just closed, so it is opened after the events of the old ones.
    if (has_client) open_connection(listener, target);
  }
}
