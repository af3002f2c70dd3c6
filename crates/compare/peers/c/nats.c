// A client of core NATS. The server has the host after that of the last member.
//
// The library delays writes by up to 1 ms to batch them, unless the option `asap` is given. The option
// `tls` encrypts the connection.

#include "load.h"

#include <unistd.h>

#include <nats/nats.h>

enum { START_ATTEMPTS = 400, START_RETRY_US = 50000, NAME_LEN = 16 };

static const char REQUESTS_TO_ALL[] = "all";

static natsConnection *connection;
// The subjects of the topics, of the requests to each member, and of the replies to this one.
static char topics[TOPICS][NAME_LEN], methods[TOPICS][NAME_LEN], inbox[NAME_LEN];

static void handle_message(natsConnection *c, natsSubscription *s, natsMsg *message, void *topic) {
    on_message((long)topic, natsMsg_GetData(message));
    natsMsg_Destroy(message);
}

static void handle_reply(natsConnection *c, natsSubscription *s, natsMsg *reply, void *unused) {
    on_reply(natsMsg_GetData(reply));
    natsMsg_Destroy(reply);
}

static void handle_request(natsConnection *c, natsSubscription *s, natsMsg *request, void *is_echo) {
    int size = is_echo ? natsMsg_GetDataLength(request) : HEADER_LEN;
    natsConnection_Publish(c, natsMsg_GetReply(request), natsMsg_GetData(request), size);
    natsMsg_Destroy(request);
}

static void subscribe(const char *subject, natsMsgHandler handler, long argument) {
    natsSubscription *subscription;
    CHECK(natsConnection_Subscribe(&subscription, connection, subject, handler, (void *)argument) ==
          NATS_OK);
    // With limits, a subscriber that falls behind would drop messages.
    CHECK(natsSubscription_SetPendingLimits(subscription, -1, -1) == NATS_OK);
}

static void connect_to_server(void) {
    char url[64];
    snprintf(url, sizeof url, "nats://" HOST_FORMAT ":4222", members + 1);
    natsOptions *options;
    CHECK(natsOptions_Create(&options) == NATS_OK);
    CHECK(natsOptions_SetURL(options, url) == NATS_OK);
    CHECK(natsOptions_SetSendAsap(options, has_option("asap")) == NATS_OK);
    if (has_option("tls")) {
        CHECK(natsOptions_SetSecure(options, true) == NATS_OK);
        CHECK(natsOptions_SkipServerVerification(options, true) == NATS_OK);
    }
    // The server starts at the same time as this process.
    int attempts = 0;
    while (natsConnection_Connect(&connection, options) != NATS_OK) {
        CHECK(++attempts < START_ATTEMPTS);
        usleep(START_RETRY_US);
    }
}

void system_join(void) {
    connect_to_server();
    for (int index = 0; index < TOPICS; index++) {
        snprintf(topics[index], NAME_LEN, "t%d", index);
        snprintf(methods[index], NAME_LEN, "m%d", index);
        if (subscribed[index]) {
            subscribe(topics[index], handle_message, index);
        }
    }
    snprintf(inbox, NAME_LEN, "r%d", rank);
    subscribe(inbox, handle_reply, 0);
    subscribe(methods[rank], handle_request, true);
    if (rank > 0) {
        subscribe(REQUESTS_TO_ALL, handle_request, false);
    }
    CHECK(natsConnection_Flush(connection) == NATS_OK);
}

bool system_publish(int topic, void *data, size_t size) {
    return natsConnection_Publish(connection, topics[topic], data, size) == NATS_OK;
}

void system_flush(int topic) {}

void system_request(int to, void *data, size_t size) {
    const char *subject = to == ALL ? REQUESTS_TO_ALL : methods[to];
    natsConnection_PublishRequest(connection, subject, inbox, data, size);
}
