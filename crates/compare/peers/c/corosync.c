// A member of a Corosync process group, with agreed (total) order. It has one topic and no requests.

#include "load.h"

#include <pthread.h>
#include <sys/uio.h>
#include <unistd.h>

#include <corosync/cpg.h>

enum { START_ATTEMPTS = 600, START_RETRY_US = 50000, SEND_RETRY_US = 500 };

static cpg_handle_t group;

static void deliver(cpg_handle_t handle, const struct cpg_name *name, uint32_t node, uint32_t pid,
                    void *data, size_t size) {
    on_message(0, data);
}

static void *dispatch(void *unused) {
    cpg_dispatch(group, CS_DISPATCH_BLOCKING);
    return NULL;
}

void system_join(void) {
    cpg_callbacks_t callbacks = {.cpg_deliver_fn = deliver};
    struct cpg_name name = {.length = 1, .value = "t"};
    // The daemon starts at the same time as this process.
    int attempts = 0;
    while (cpg_initialize(&group, &callbacks) != CS_OK) {
        CHECK(++attempts < START_ATTEMPTS);
        usleep(START_RETRY_US);
    }
    while (cpg_join(group, &name) != CS_OK) {
        CHECK(++attempts < START_ATTEMPTS);
        usleep(START_RETRY_US);
    }
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, dispatch, NULL) == 0);
}

bool system_publish(int topic, void *data, size_t size) {
    struct iovec message = {.iov_base = data, .iov_len = size};
    for (;;) {
        cs_error_t result = cpg_mcast_joined(group, CPG_TYPE_AGREED, &message, 1);
        if (result != CS_ERR_TRY_AGAIN) {
            return result == CS_OK;
        }
        usleep(SEND_RETRY_US);
    }
}

void system_flush(int topic) {}

void system_request(int to, void *data, size_t size) {
    fprintf(stderr, "Corosync has no requests\n");
    exit(2);
}
