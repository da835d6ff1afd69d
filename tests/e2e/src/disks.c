// Delays the durable writes of a process that preloads this library. See disks.rs.
//
// SLOW_DISK names a directory. While it has a file `delay` with the numbers LEAST MOST ONE_IN, one
// write in ONE_IN waits for LEAST to MOST milliseconds. Removing the file ends all waits.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define LOOK_EVERY_MS 50
#define NEXT(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

static char delay_file[PATH_MAX], used_file[PATH_MAX];
static _Atomic unsigned writes;

__attribute__((constructor)) static void start(void) {
    // Servers write in step, and their spikes must not always coincide.
    writes = getpid() * 2654435761u;
    const char *directory = getenv("SLOW_DISK");
    if (directory) {
        snprintf(delay_file, PATH_MAX, "%s/delay", directory);
        snprintf(used_file, PATH_MAX, "%s/used", directory);
    }
}

static long long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static void wait_for_disk(void) {
    FILE *delay = fopen(delay_file, "re");
    if (!delay) {
        return;
    }
    unsigned least, most, one_in, dice;
    if (fscanf(delay, "%u %u %u", &least, &most, &one_in) != 3 || getentropy(&dice, sizeof dice)) {
        abort();
    }
    fclose(delay);
    close(open(used_file, O_CREAT | O_WRONLY | O_CLOEXEC, 0600));

    long long left = ++writes % one_in == 0 ? least + dice % (most - least + 1) : 0;
    const long long end = now_ms() + left;
    for (; left > 0 && access(delay_file, F_OK) == 0; left = end - now_ms()) {
        poll(NULL, 0, left < LOOK_EVERY_MS ? left : LOOK_EVERY_MS);
    }
}

int fsync(int file) {
    wait_for_disk();
    return NEXT(fsync)(file);
}

int fdatasync(int file) {
    wait_for_disk();
    return NEXT(fdatasync)(file);
}

// Folkmoot's log uses O_DSYNC instead of the calls above, if the file system has O_DIRECT.
ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    const int flags = fcntl(file, F_GETFL);
    if (flags != -1 && (flags & O_DSYNC)) {
        wait_for_disk();
    }
    return NEXT(pwrite64)(file, bytes, count, offset);
}
