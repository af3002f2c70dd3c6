// A zenoh peer in a full mesh. Publishers block instead of dropping. Member 0 sends the requests,
// either to member 1 or to all others.
//
// The bulk topic has a low priority, unless the option `flat` is given. The option `tls` encrypts the
// connections.

#include "load.h"

#include <zenoh.h>

// The two kinds of request, each of which has a key.
enum { TO_ONE, TO_ALL, REQUEST_KINDS };

static z_owned_session_t session;
static z_owned_publisher_t publishers[TOPICS];
static z_owned_querier_t queriers[REQUEST_KINDS];

// Returns a key expression that lives as long as the process.
static const z_loaned_keyexpr_t *key(char prefix, int number) {
    char text[16];
    snprintf(text, sizeof text, "%c%d", prefix, number);
    z_owned_keyexpr_t *expression = malloc(sizeof *expression);
    CHECK(expression != NULL && z_keyexpr_from_str(expression, text) == Z_OK);
    return z_loan(*expression);
}

static void read_header(const z_loaned_bytes_t *payload, uint8_t *header) {
    z_bytes_reader_t reader = z_bytes_get_reader(payload);
    z_bytes_reader_read(&reader, header, HEADER_LEN);
}

static void handle_message(z_loaned_sample_t *sample, void *topic) {
    uint8_t header[HEADER_LEN];
    read_header(z_sample_payload(sample), header);
    on_message((long)topic, header);
}

static void handle_reply(z_loaned_reply_t *reply, void *unused) {
    if (z_reply_is_ok(reply)) {
        uint8_t header[HEADER_LEN];
        read_header(z_sample_payload(z_reply_ok(reply)), header);
        on_reply(header);
    }
}

static void handle_request(z_loaned_query_t *query, void *kind) {
    z_owned_bytes_t payload;
    if ((long)kind == TO_ONE) {
        z_bytes_clone(&payload, z_query_payload(query));
    } else {
        uint8_t header[HEADER_LEN];
        read_header(z_query_payload(query), header);
        z_bytes_copy_from_buf(&payload, header, HEADER_LEN);
    }
    z_query_reply(query, z_query_keyexpr(query), z_move(payload), NULL);
}

// Listens for the members with higher ranks, and connects to those with lower ones.
static void open_session(void) {
    const char *scheme = has_option("tls") ? "tls" : "tcp";
    char *text;
    size_t length;
    FILE *out = open_memstream(&text, &length);
    CHECK(out != NULL);
    fputs("{scouting: {delay: 0, multicast: {enabled: false}, gossip: {enabled: false}},"
          " transport: {shared_memory: {enabled: false},"
          "  link: {tls: {root_ca_certificate: 'ca.pem', listen_private_key: 'key.pem',"
          "   listen_certificate: 'cert.pem'}}},",
          out);
    fprintf(out, " listen: {endpoints: ['%s/" HOST_FORMAT ":7447']},", scheme, rank + 1);
    fputs(" connect: {retry: {period_init_ms: 100, period_max_ms: 200}, endpoints: [", out);
    for (int other = 0; other < rank; other++) {
        fprintf(out, "'%s/" HOST_FORMAT ":7447',", scheme, other + 1);
    }
    fputs("]}}", out);
    fclose(out);

    z_owned_config_t config;
    CHECK(zc_config_from_str(&config, text) == Z_OK);
    CHECK(z_open(&session, z_move(config), NULL) == Z_OK);
    free(text);
}

static void declare_subscriber(long topic) {
    z_owned_closure_sample_t callback;
    z_closure(&callback, handle_message, NULL, (void *)topic);
    CHECK(z_declare_background_subscriber(z_loan(session), key('t', topic), z_move(callback),
                                          NULL) == Z_OK);
}

static void declare_publisher(long topic) {
    z_publisher_options_t options;
    z_publisher_options_default(&options);
    options.congestion_control = Z_CONGESTION_CONTROL_BLOCK;
    if (topic == BULK_TOPIC && !has_option("flat")) {
        options.priority = Z_PRIORITY_DATA_LOW;
    }
    CHECK(z_declare_publisher(z_loan(session), &publishers[topic], key('t', topic), &options) ==
          Z_OK);
}

static void declare_queryable(long kind) {
    z_owned_closure_query_t callback;
    z_closure(&callback, handle_request, NULL, (void *)kind);
    CHECK(z_declare_background_queryable(z_loan(session), key('m', kind), z_move(callback), NULL) ==
          Z_OK);
}

static void declare_querier(long kind) {
    z_querier_options_t options;
    z_querier_options_default(&options);
    options.target = Z_QUERY_TARGET_ALL;
    options.consolidation = z_query_consolidation_none();
    options.congestion_control = Z_CONGESTION_CONTROL_BLOCK;
    CHECK(z_declare_querier(z_loan(session), &queriers[kind], key('m', kind), &options) == Z_OK);
}

void system_join(void) {
    open_session();
    for (long topic = 0; topic < TOPICS; topic++) {
        if (subscribed[topic]) {
            declare_subscriber(topic);
        }
        if (published[topic]) {
            declare_publisher(topic);
        }
    }
    if (rank == 0) {
        declare_querier(TO_ONE);
        declare_querier(TO_ALL);
    } else {
        declare_queryable(TO_ALL);
    }
    if (rank == 1) {
        declare_queryable(TO_ONE);
    }
}

bool system_publish(int topic, void *data, size_t size) {
    z_owned_bytes_t payload;
    z_bytes_copy_from_buf(&payload, data, size);
    return z_publisher_put(z_loan(publishers[topic]), z_move(payload), NULL) == Z_OK;
}

void system_flush(int topic) {}

void system_request(int to, void *data, size_t size) {
    z_owned_bytes_t payload;
    z_bytes_copy_from_buf(&payload, data, size);
    z_owned_closure_reply_t callback;
    z_closure(&callback, handle_reply, NULL, NULL);
    z_querier_get_options_t options;
    z_querier_get_options_default(&options);
    options.payload = z_move(payload);
    z_querier_get(z_loan(queriers[to == ALL ? TO_ALL : TO_ONE]), "", z_move(callback), &options);
}
