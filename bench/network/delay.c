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

// A queue of delayed responses, oldest first. An empty response closes the connection. `client` is
// -1 if the client has disconnected.
static struct response {
  struct response *next;
  int64_t due_ns;
  int client;
  size_t size;
  char bytes[];
} *first, *last;

// Indexed by file descriptor. `peer` is the socket on the other side of the proxy, or 0 once this
// one has closed.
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
  for (struct response *response = first; response; response = response->next)
    if (response->client == fd) response->client = -1;
  sockets[fd].peer = 0;
  close(fd);
}

static void hold_back(int client, const char *bytes, size_t size, int64_t delay_ns) {
  struct response *response = malloc(sizeof *response + size);
  if (!response) err(1, "malloc");
  *response = (struct response){NULL, now_ns() + delay_ns, client, size};
  memcpy(response->bytes, bytes, size);
  if (first) last->next = response;
  else first = response;
  last = response;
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

// Sends the responses that are due, and then sleeps until the next one is due or a socket is ready.
static void send_and_sleep(void) {
  int64_t left_ns = 0;
  while (first && (left_ns = first->due_ns - now_ns()) <= 0) {
    struct response *response = first;
    if (response->size == 0) shutdown(response->client, SHUT_RDWR);
    else send(response->client, response->bytes, response->size, MSG_NOSIGNAL);
    first = response->next;
    free(response);
  }
  // Use pselect, because epoll_wait's timeout only has millisecond precision.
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
  // Reduce the timer slack, because Linux can extend each sleep by 50 microseconds by default.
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
    // Accept new clients last. A new socket can reuse a descriptor that just closed, and it would
    // then receive the old socket's events.
    if (has_client) open_connection(listener, target);
  }
}
