/* Reads and writes of block files wait while the file $DISK_ASLEEP exists. Loaded before libc. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void wait_for_disk(int fd) {
    const char *flag = getenv("DISK_ASLEEP");
    if (!flag || access(flag, F_OK) != 0) return;
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, ".blocks")) return;
    while (access(flag, F_OK) == 0) usleep(20000);
}

ssize_t pread64(int fd, void *buffer, size_t length, off64_t offset) {
    wait_for_disk(fd);
    return ((__typeof__(&pread64))dlsym(RTLD_NEXT, "pread64"))(fd, buffer, length, offset);
}

ssize_t pwrite64(int fd, const void *buffer, size_t length, off64_t offset) {
    wait_for_disk(fd);
    return ((__typeof__(&pwrite64))dlsym(RTLD_NEXT, "pwrite64"))(fd, buffer, length, offset);
}
