// For LD_PRELOAD: calls on the files below $HANGING_DISK do not return while the file $HANGING_FLAG exists.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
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

static int is_cached(int fd, size_t n, off64_t at) {
  size_t page = getpagesize(), length = at % page + n;
  char *start = mmap64(NULL, length, PROT_READ, MAP_SHARED, fd, at - at % page);
  if (start == MAP_FAILED) return 0;
  unsigned char state = 1;
  for (size_t offset = 0; offset < length && state & 1; offset += page)
    if (mincore(start + offset, 1, &state) != 0) state = 0;
  munmap(start, length);
  return state & 1;
}

// Event loops read what is in the page cache, which needs no disk. Reads of the thread pool always hang, because the
// real disk works, and has often read their pages ahead.
static void at_read(int fd, size_t n, off64_t at) {
  char thread[16] = {0};
  prctl(PR_GET_NAME, thread);
  if (strcmp(thread, "libuv-worker") == 0 || !is_cached(fd, n, at)) at_file(fd);
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t pread64(int fd, void *to, size_t n, off64_t at) { at_read(fd, n, at); return REAL(pread64)(fd, to, n, at); }
ssize_t pwrite64(int fd, const void *from, size_t n, off64_t at) { at_file(fd); return REAL(pwrite64)(fd, from, n, at); }
ssize_t pwritev64(int fd, const struct iovec *from, int n, off64_t at) { at_file(fd); return REAL(pwritev64)(fd, from, n, at); }
ssize_t write(int fd, const void *from, size_t n) { at_file(fd); return REAL(write)(fd, from, n); }
int fsync(int fd) { at_file(fd); return REAL(fsync)(fd); }
int fdatasync(int fd) { at_file(fd); return REAL(fdatasync)(fd); }
int rename(const char *from, const char *to) { at_path(from); return REAL(rename)(from, to); }
int unlink(const char *path) { at_path(path); return REAL(unlink)(path); }
