// Runs a program whose flushes can be delayed while it runs: slow-flush [--volumes SIZES] RULES PROGRAM [ARGUMENT...]
//
// Each line of the file RULES is "MILLISECONDS" or "MILLISECONDS DIRECTORY". A flush waits for the longest delay that applies to
// its file, and is then carried out. A change of RULES also applies to the flushes that wait. Without the file, nothing is delayed.
//
// Each line of the file SIZES is "BYTES DIRECTORY". For paths in that directory, statfs reports a file system of this size, which
// holds only the directory's files. Writes beyond the size still succeed.
//
// A seccomp filter hands the system calls to a supervisor, so this also reaches programs that bypass libc, as Go programs do.
// The program keeps the launcher's process ID, and the supervisor exits with it. Needs Linux 5.5, and no privileges.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

// Flushes beyond WAITING_MAX queue in the kernel.
enum { WAITING_MAX = 1024, RULES_LEN_MAX = 16384, RELOAD_MS = 20, BLOCK_LEN = 4096, INODES = 1 << 24 };

static const char *sizes_path;
static long long used_len;

static struct flush {
    __u64 id;
    long long began_us;
    char path[PATH_MAX];
} waiting[WAITING_MAX];

static long long now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

static const char *read_rules(const char *path) {
    static char rules[RULES_LEN_MAX + 1];
    FILE *file = fopen(path, "r");
    if (!file) return "";
    rules[fread(rules, 1, RULES_LEN_MAX, file)] = 0;
    fclose(file);
    return rules;
}

// Returns the highest number of the rules that apply to a path, or 0. Stores the length of that rule's directory.
static long long highest_rule(const char *rules, const char *path, size_t *directory_len) {
    long long highest = 0;
    while (*rules) {
        char *directory;
        long long number = strtoll(rules, &directory, 10);
        directory += strspn(directory, " ");
        size_t len = strcspn(directory, "\n");
        int applies = !strncmp(path, directory, len) && (!path[len] || path[len] == '/');
        if (applies && number > highest) {
            highest = number;
            if (directory_len) *directory_len = len;
        }
        rules = directory + len + (directory[len] == '\n');
    }
    return highest;
}

static int add_file(const char *path, const struct stat *status, int kind, struct FTW *place) {
    (void)path, (void)place;
    if (kind == FTW_F) used_len += status->st_blocks * 512LL;
    return 0;
}

// Writes the result of a statfs into the caller's memory. Returns 0 if its path is not on a volume.
static int describe_volume(const struct seccomp_notif *call, int memory) {
    char given[PATH_MAX] = {0}, path[PATH_MAX];
    size_t directory_len;
    if (pread(memory, given, sizeof given - 1, call->data.args[0]) <= 0 || !realpath(given, path)) return 0;
    long long len = highest_rule(read_rules(sizes_path), path, &directory_len);
    if (!len) return 0;
    path[directory_len] = 0;
    // The walk fails if the program removes a directory meanwhile.
    for (int attempt = 0; attempt < 5; attempt++) {
        used_len = 0;
        if (!nftw(path, add_file, 16, FTW_PHYS)) break;
    }
    long long free_blocks = len > used_len ? (len - used_len) / BLOCK_LEN : 0;
    struct statfs volume = {.f_bsize = BLOCK_LEN, .f_frsize = BLOCK_LEN, .f_blocks = len / BLOCK_LEN, .f_bfree = free_blocks,
                            .f_bavail = free_blocks, .f_files = INODES, .f_ffree = INODES, .f_namelen = NAME_MAX};
    return pwrite(memory, &volume, sizeof volume, call->data.args[1]) == sizeof volume;
}

static void respond_to_statfs(int listener, const struct seccomp_notif *call) {
    char path[64];
    snprintf(path, sizeof path, "/proc/%u/mem", call->pid);
    int memory = open(path, O_RDWR), is_volume = memory >= 0 && describe_volume(call, memory);
    if (memory >= 0) close(memory);
    struct seccomp_notif_resp response = {.id = call->id, .flags = is_volume ? 0 : SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

// Returns the number of flushes received, which is 0 for a statfs, or if the caller was interrupted meanwhile.
static int receive(int listener, struct flush *flush) {
    struct seccomp_notif call = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) return 0;
    if (call.data.nr == SYS_statfs) {
        respond_to_statfs(listener, &call);
        return 0;
    }
    char link[64];
    snprintf(link, sizeof link, "/proc/%u/fd/%d", call.pid, (int)call.data.args[0]);
    ssize_t len = readlink(link, flush->path, sizeof flush->path - 1);
    flush->path[len < 0 ? 0 : len] = 0;
    flush->id = call.id;
    flush->began_us = now_us();
    return 1;
}

static void supervise(int listener, int program, const char *rules_path) {
    int count = 0, timeout_ms = -1;
    for (;;) {
        struct pollfd events[] = {{program, POLLIN, 0}, {listener, count < WAITING_MAX ? POLLIN : 0, 0}};
        poll(events, 2, count ? timeout_ms : -1);
        if (events[0].revents) return;
        if (events[1].revents & POLLIN) count += receive(listener, &waiting[count]);

        const char *rules = read_rules(rules_path);
        timeout_ms = RELOAD_MS;
        for (int at = count - 1; at >= 0; at--) {
            long long left_ms = highest_rule(rules, waiting[at].path, NULL) - (now_us() - waiting[at].began_us) / 1000;
            if (left_ms <= 0) {
                struct seccomp_notif_resp proceed = {.id = waiting[at].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
                ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &proceed);
                if (at != --count) waiting[at] = waiting[count];
            } else if (left_ms < timeout_ms) {
                timeout_ms = left_ms;
            }
        }
    }
}

static int intercept(void) {
    struct sock_filter instructions[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_statfs, sizes_path ? 4 : 0, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 3, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_syncfs, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof instructions / sizeof *instructions, instructions};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) return -1;
    // A signal does not interrupt a real flush. Before Linux 5.19 it does interrupt the delay, which then starts again.
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, &filter);
    return listener < 0 && errno == EINVAL ? syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter) : listener;
}

int main(int count, char **arguments) {
    if (count > 2 && !strcmp(arguments[1], "--volumes")) {
        sizes_path = arguments[2];
        count -= 2;
        arguments += 2;
    }
    if (count < 3) errx(2, "usage: slow-flush [--volumes SIZES] RULES PROGRAM [ARGUMENT...]");
    int program = syscall(SYS_pidfd_open, getpid(), 0);
    if (program < 0) err(1, "pidfd_open");
    int listener = intercept();
    if (listener < 0) err(1, "cannot install a seccomp filter with a listener");
    pid_t supervisor = fork();
    if (supervisor < 0) err(1, "fork");
    if (supervisor == 0) {
        // Flushes fail without the supervisor, so it must outlive a signal to the program's process group.
        setsid();
        for (int stream = 0; stream < 3; stream++) close(stream);
        supervise(listener, program, arguments[1]);
        return 0;
    }
    // With Yama, a child needs this permission to write the results of statfs. Without Yama, the call fails harmlessly.
    if (sizes_path) prctl(PR_SET_PTRACER, supervisor, 0, 0, 0);
    execvp(arguments[2], arguments + 2);
    err(127, "%s", arguments[2]);
}
