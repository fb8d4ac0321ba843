// An LD_PRELOAD library that hides changes of the machine's network interfaces from Chromium.
//
// Chromium aborts its pending connections with ERR_NETWORK_CHANGED whenever an address comes or goes, even connections
// to loopback, and no flag turns that off. The tests of partitions add and remove interfaces while the browser runs.
// Chromium learns of such changes through a netlink socket. If it gets none, it assumes that it is always online.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/netlink.h>
#include <sys/socket.h>

int socket(int family, int type, int protocol) {
    if (family == AF_NETLINK && protocol == NETLINK_ROUTE) {
        errno = EAFNOSUPPORT;
        return -1;
    }
    int (*create)(int, int, int) = dlsym(RTLD_NEXT, "socket");
    return create(family, type, protocol);
}
