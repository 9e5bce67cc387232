// For LD_PRELOAD: calls on the files below $HANGING_DISK do not return while the file $HANGING_FLAG exists.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

static void at_path(const char *path) {
  const char *disk = getenv("HANGING_DISK");
  while (strncmp(path, disk, strlen(disk)) == 0 && access(getenv("HANGING_FLAG"), F_OK) == 0) usleep(20000);
}

static void at_file(int fd) {
  char link[32], path[4096] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) > 0) at_path(path);
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t pread64(int fd, void *to, size_t n, off64_t at) { at_file(fd); return REAL(pread64)(fd, to, n, at); }
ssize_t pwrite64(int fd, const void *from, size_t n, off64_t at) { at_file(fd); return REAL(pwrite64)(fd, from, n, at); }
ssize_t pwritev64(int fd, const struct iovec *from, int n, off64_t at) { at_file(fd); return REAL(pwritev64)(fd, from, n, at); }
ssize_t write(int fd, const void *from, size_t n) { at_file(fd); return REAL(write)(fd, from, n); }
int fsync(int fd) { at_file(fd); return REAL(fsync)(fd); }
int fdatasync(int fd) { at_file(fd); return REAL(fdatasync)(fd); }
int rename(const char *from, const char *to) { at_path(from); return REAL(rename)(from, to); }
int unlink(const char *path) { at_path(path); return REAL(unlink)(path); }
