// Gives a real redis-server the simulation's time. It is loaded with LD_PRELOAD.
//
// Standard input is a file in which `throttle_redis.rs` keeps the microseconds since the Unix epoch.

#include <signal.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/time.h>
#include <unistd.h>

__attribute__((constructor)) static void end_with_the_simulation(void) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
}

int gettimeofday(struct timeval *time, void *zone) {
    (void)zone;
    static const volatile int64_t *clock;
    if (!clock) clock = mmap(NULL, sizeof *clock, PROT_READ, MAP_SHARED, STDIN_FILENO, 0);
    int64_t now = *clock;
    time->tv_sec = now / 1000000;
    time->tv_usec = now % 1000000;
    return 0;
}
