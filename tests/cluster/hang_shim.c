// An LD_PRELOAD library that imitates a hanging disk: fdatasync blocks while the file in RAFTSCHED_TEST_HANG exists.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>

int fdatasync(int descriptor) {
    const char *flag = getenv("RAFTSCHED_TEST_HANG");
    while (flag != NULL && access(flag, F_OK) == 0) {
        usleep(20000);
    }
    int (*flush)(int) = dlsym(RTLD_NEXT, "fdatasync");
    return flush(descriptor);
}
