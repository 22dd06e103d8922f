// Preloaded into the processes of a test, to shift their wall clock. See clock.rs.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real)(clockid_t, struct timespec *);
static const volatile int64_t *offsets_s;
static unsigned node;

__attribute__((constructor)) static void map_offsets(void) {
    const char *path = getenv("CHAOS_CLOCK_FILE"), *number = getenv("CHAOS_CLOCK_NODE");
    real = dlsym(RTLD_NEXT, "clock_gettime");
    if (!path) return;
    int file = open(path, O_RDONLY);
    void *mapped = mmap(NULL, SLOTS * sizeof *offsets_s, PROT_READ, MAP_SHARED, file, 0);
    node = number ? atoi(number) : 0;
    if (mapped == MAP_FAILED || node >= SLOTS) abort();
    close(file);
    offsets_s = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real ? real(clock, time) : syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && offsets_s) time->tv_sec += offsets_s[0] + (node ? offsets_s[node] : 0);
    return result;
}
