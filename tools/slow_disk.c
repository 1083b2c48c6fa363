// Makes a fast disk sync like an ordinary cloud volume: each sync takes 1 ms longer, and a process gets 3,000 a second.
// It limits nothing else, so it flatters a design that syncs many files. It reaches programs that sync through a shared libc.
// `tools/figures` builds it, and loads it with LD_PRELOAD.
//
// SYNC_US and SYNCS_A_SECOND change the two figures. SYNC_COUNT names a file whose first 8 bytes count the syncs.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

constexpr int64_t SECOND_NS = 1'000'000'000;

static int (*real_fsync)(int), (*real_fdatasync)(int), (*real_syncfs)(int);
static int64_t delay_ns = SECOND_NS / 1000, gap_ns = SECOND_NS / 3000;
static _Atomic int64_t next_turn, unseen, *count = &unseen;

[[gnu::constructor]] static void start() {
    real_fsync = dlsym(RTLD_NEXT, "fsync");
    real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    real_syncfs = dlsym(RTLD_NEXT, "syncfs");
    if (getenv("SYNC_US")) delay_ns = 1000 * atoll(getenv("SYNC_US"));
    if (getenv("SYNCS_A_SECOND")) gap_ns = SECOND_NS / atoll(getenv("SYNCS_A_SECOND"));
    int fd = getenv("SYNC_COUNT") ? open(getenv("SYNC_COUNT"), O_RDWR | O_CREAT, 0600) : -1;
    if (fd >= 0 && ftruncate(fd, 8) == 0) count = mmap(nullptr, 8, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (fd >= 0) close(fd);
}

static void wait_for_the_disk() {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    int64_t now = t.tv_sec * SECOND_NS + t.tv_nsec, free_at = next_turn, turn;
    do turn = free_at > now ? free_at : now;
    while (!atomic_compare_exchange_weak(&next_turn, &free_at, turn + gap_ns));
    ++*count;
    if (turn + delay_ns == now) return;
    t = (struct timespec){(turn + delay_ns) / SECOND_NS, (turn + delay_ns) % SECOND_NS};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &t, nullptr)) {}
}

int fsync(int fd) { wait_for_the_disk(); return real_fsync(fd); }
int fdatasync(int fd) { wait_for_the_disk(); return real_fdatasync(fd); }
int syncfs(int fd) { wait_for_the_disk(); return real_syncfs(fd); }
