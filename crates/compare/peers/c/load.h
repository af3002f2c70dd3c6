// The interface between the load generator (load.c) and the system under test.
//
// A payload starts with a header of HEADER_LEN bytes, which only the load generator interprets.

#ifndef LOAD_H
#define LOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    TOPICS = 64,
    // The topic that carries bulk data.
    BULK_TOPIC = 63,
    // The destination of a request that goes to all other members.
    ALL = -1,
    HEADER_LEN = 8,
};

// The address of a member, as a format for its rank plus one.
#define HOST_FORMAT "10.88.0.%d"

// Ends the process unless the condition holds.
#define CHECK(condition)                                                            \
    do {                                                                            \
        if (!(condition)) {                                                         \
            fprintf(stderr, "%s:%d: failed: %s\n", __FILE__, __LINE__, #condition); \
            exit(2);                                                                \
        }                                                                           \
    } while (0)

// The load generator provides the following.

// The index of this member, and the number of members.
extern int rank, members;
// The topics to which this member subscribes and publishes.
extern bool subscribed[TOPICS], published[TOPICS];

// Returns whether the name of the system contains this option.
bool has_option(const char *option);
// Counts a message that has arrived. Any thread may call it.
void on_message(long topic, const void *header);
// Counts a reply that has arrived. Any thread may call it.
void on_reply(const void *header);

// The system under test provides the following.

// Connects to the other members, and subscribes.
void system_join(void);
// Publishes a message, and returns whether that has succeeded. It may block.
bool system_publish(int topic, void *data, size_t size);
// Sends the messages that wait for a batch to fill. The publisher calls it before it sleeps.
void system_flush(int topic);
// Sends a request without waiting. One member replies with the data, or ALL with its header.
void system_request(int to, void *data, size_t size);

#endif
