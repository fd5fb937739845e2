// The simulation's kernel: time, randomness and the network of one process. It is loaded with LD_PRELOAD.
//
// - Time is paused. When the process would wait, the clock jumps to the end of the wait.
// - Random bytes follow from SIMULATION_SEED. So do hashers, ids, jitter and the order of `select!`.
// - IPv4 sockets are Unix sockets. What is written can be read at once, however busy the machine is.
//
// So the product needs no seam for the simulation, and a seed always takes the same course.

#define _GNU_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SMTP_PORT = 25, DNS_PORT = 53 };
// The second byte of an MX host's address: from these values on, it refuses connections, or drops the packets.
enum { FIRST_REFUSING = 100, FIRST_DEAD = 200 };

static const int64_t SECOND = 1000000000;
static const int64_t START = 1800000000;
static const int64_t TICK = 100;

static int64_t elapsed;
static uint64_t random_state;
static uint32_t connections;
static uint16_t next_port = 30000;

__attribute__((constructor)) static void start(void) {
    const char *seed = getenv("SIMULATION_SEED");
    random_state = seed ? strtoull(seed, NULL, 10) : 0;
    struct rlimit files;
    getrlimit(RLIMIT_NOFILE, &files);
    files.rlim_cur = files.rlim_max;
    setrlimit(RLIMIT_NOFILE, &files);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    (void)clock;
    // No two readings are equal, as on a real machine.
    elapsed += TICK;
    time->tv_sec = START + elapsed / SECOND;
    time->tv_nsec = elapsed % SECOND;
    return 0;
}

// Takes back the clock reading of each log line, so that a world takes the same course with its log.
ssize_t write(int file, const void *bytes, size_t length) {
    if (file == STDERR_FILENO) elapsed -= TICK;
    return syscall(SYS_write, file, bytes, length);
}

int epoll_wait(int epoll, struct epoll_event *events, int most, int milliseconds) {
    int ready = syscall(SYS_epoll_pwait, epoll, events, most, 0, NULL, 8);
    if (ready == 0 && milliseconds < 0) abort(); // Nothing could ever end this wait.
    if (ready == 0) elapsed += milliseconds * (SECOND / 1000);
    return ready;
}

// SplitMix64.
ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
    (void)flags;
    for (size_t at = 0; at < length; at++) {
        uint64_t bits = random_state += 0x9e3779b97f4a7c15;
        bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
        bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
        ((uint8_t *)buffer)[at] = bits >> 32;
    }
    return length;
}

// An IPv4 address as the name of an abstract Unix socket, which only this process uses.
struct __attribute__((packed)) name {
    sa_family_t family;
    char is_abstract;
    pid_t process;
    struct in_addr address;
    in_port_t port;
    uint32_t connection;
};

static struct name name_of(const struct sockaddr *address) {
    const struct sockaddr_in *ip = (const struct sockaddr_in *)address;
    return (struct name){AF_UNIX, 0, getpid(), ip->sin_addr, ip->sin_port, 0};
}

static void write_address(const struct name *name, struct sockaddr *address, socklen_t *length) {
    if (!address) return;
    struct sockaddr_in ip = {.sin_family = AF_INET, .sin_addr = name->address, .sin_port = name->port};
    memcpy(address, &ip, sizeof ip);
    *length = sizeof ip;
}

int socket(int family, int type, int protocol) {
    (void)protocol;
    if (family == AF_INET || family == AF_UNIX) return syscall(SYS_socket, AF_UNIX, type, 0);
    errno = EAFNOSUPPORT;
    return -1;
}

int setsockopt(int socket, int level, int option, const void *value, socklen_t length) {
    (void)socket, (void)level, (void)option, (void)value, (void)length;
    return 0;
}

int bind(int socket, const struct sockaddr *address, socklen_t length) {
    (void)length;
    struct name name = name_of(address);
    if (name.port == 0) name.port = htons(next_port++);
    return syscall(SYS_bind, socket, &name, sizeof name);
}

int listen(int socket, int backlog) {
    (void)backlog;
    return syscall(SYS_listen, socket, INT32_MAX);
}

// One listener, on 0.0.0.0, plays all MX hosts. It sees the dialled address as that of its peer.
int connect(int socket, const struct sockaddr *address, socklen_t length) {
    if (address->sa_family == AF_UNIX) return syscall(SYS_connect, socket, address, length);
    struct name peer = name_of(address);
    if (peer.port == htons(SMTP_PORT)) {
        uint8_t network = ntohl(peer.address.s_addr) >> 16;
        struct name own = peer;
        own.connection = ++connections;
        syscall(SYS_bind, socket, &own, sizeof own);
        if (network >= FIRST_DEAD) {
            // A listening socket never becomes writable.
            listen(socket, 0);
            errno = EINPROGRESS;
            return -1;
        }
        if (network < FIRST_REFUSING) peer.address.s_addr = INADDR_ANY;
    }
    return syscall(SYS_connect, socket, &peer, sizeof peer);
}

int accept4(int listener, struct sockaddr *address, socklen_t *length, int flags) {
    struct name peer = {0};
    socklen_t size = sizeof peer;
    int socket = syscall(SYS_accept4, listener, &peer, &size, flags);
    if (socket >= 0) write_address(&peer, address, length);
    return socket;
}

ssize_t sendto(int socket, const void *data, size_t size, int flags, const struct sockaddr *address, socklen_t length) {
    (void)length;
    if (!address) return syscall(SYS_sendto, socket, data, size, flags, NULL, 0);
    struct name peer = name_of(address);
    // Only a connected socket is woken when the receiver has room again.
    if (peer.port == htons(DNS_PORT)) syscall(SYS_connect, socket, &peer, sizeof peer);
    return syscall(SYS_sendto, socket, data, size, flags, &peer, sizeof peer);
}

ssize_t recvfrom(int socket, void *data, size_t size, int flags, struct sockaddr *address, socklen_t *length) {
    struct name peer = {0};
    socklen_t peer_size = sizeof peer;
    ssize_t received = syscall(SYS_recvfrom, socket, data, size, flags, &peer, &peer_size);
    if (received >= 0) write_address(&peer, address, length);
    return received;
}
