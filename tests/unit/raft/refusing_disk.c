/* Preloaded into a process: makes one of LMDB's write or sync calls fail with EIO. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

/* The call that counts this down to 0 is refused. */
int calls_until_refusal;

static int is_refused(void) {
    if (calls_until_refusal == 0 || --calls_until_refusal > 0) return 0;
    errno = EIO;
    return 1;
}

ssize_t pwrite(int file, const void *data, size_t size, off_t offset) {
    return is_refused() ? -1 : syscall(SYS_pwrite64, file, data, size, offset);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) { return pwrite(file, data, size, offset); }

ssize_t writev(int file, const struct iovec *parts, int count) {
    return is_refused() ? -1 : syscall(SYS_writev, file, parts, count);
}

int fdatasync(int file) { return is_refused() ? -1 : syscall(SYS_fdatasync, file); }
