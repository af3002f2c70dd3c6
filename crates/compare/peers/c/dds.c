// A Cyclone DDS participant with reliable, keep-all topics. It batches writes and reads in listeners,
// as Cyclone's own benchmark does. Requests and replies are topics too: member 0 sends the requests,
// either to member 1 or to all others.

#include "load.h"
#include "sample.h"

#include <dds/dds.h>

enum { REQUESTS_TO_ONE = TOPICS, REQUESTS_TO_ALL, REPLIES, TOPIC_COUNT };

static const char CONFIG[] =
    "<Internal>"
    "<WriteBatch>true</WriteBatch>"
    "<SocketReceiveBufferSize max='4MiB'/>"
    "<Watermarks><WhcHighInit>500kB</WhcHighInit></Watermarks>"
    "</Internal>";

static dds_entity_t writers[TOPIC_COUNT];

bool system_publish(int topic, void *data, size_t size) {
    Sample sample = {.data = {._length = size, ._maximum = size, ._buffer = data}};
    return dds_write(writers[topic], &sample) == DDS_RETCODE_OK;
}

void system_flush(int topic) {
    dds_write_flush(writers[topic]);
}

static void send_at_once(int topic, void *data, size_t size) {
    system_publish(topic, data, size);
    system_flush(topic);
}

void system_request(int to, void *data, size_t size) {
    send_at_once(to == ALL ? REQUESTS_TO_ALL : REQUESTS_TO_ONE, data, size);
}

static void on_data_available(dds_entity_t reader, void *argument) {
    // Each reader reuses the buffer of its sample.
    static Sample samples[TOPIC_COUNT];
    long topic = (long)argument;
    Sample *sample = &samples[topic];
    dds_sample_info_t info;
    while (dds_take(reader, (void **)&sample, &info, 1, 1) > 0) {
        if (!info.valid_data) {
            continue;
        }
        switch (topic) {
        case REQUESTS_TO_ONE:
            send_at_once(REPLIES, sample->data._buffer, sample->data._length);
            break;
        case REQUESTS_TO_ALL:
            send_at_once(REPLIES, sample->data._buffer, HEADER_LEN);
            break;
        case REPLIES:
            on_reply(sample->data._buffer);
            break;
        default:
            on_message(topic, sample->data._buffer);
        }
    }
}

static bool reads(long topic) {
    switch (topic) {
    case REQUESTS_TO_ONE:
        return rank == 1;
    case REQUESTS_TO_ALL:
        return rank > 0;
    case REPLIES:
        return rank == 0;
    default:
        return subscribed[topic];
    }
}

static bool writes(long topic) {
    switch (topic) {
    case REQUESTS_TO_ONE:
    case REQUESTS_TO_ALL:
        return rank == 0;
    case REPLIES:
        return rank > 0;
    default:
        return published[topic];
    }
}

void system_join(void) {
    CHECK(dds_create_domain(0, CONFIG) > 0);
    dds_entity_t participant = dds_create_participant(0, NULL, NULL);
    dds_qos_t *qos = dds_create_qos();
    dds_qset_reliability(qos, DDS_RELIABILITY_RELIABLE, DDS_SECS(10));
    dds_qset_history(qos, DDS_HISTORY_KEEP_ALL, 0);
    // In descending order, so that the writer of the replies exists before a request can arrive.
    for (long index = TOPIC_COUNT - 1; index >= 0; index--) {
        if (!reads(index) && !writes(index)) {
            continue;
        }
        char name[24];
        snprintf(name, sizeof name, "t%ld", index);
        dds_entity_t topic = dds_create_topic(participant, &Sample_desc, name, qos, NULL);
        if (writes(index)) {
            writers[index] = dds_create_writer(participant, topic, qos, NULL);
            CHECK(writers[index] > 0);
        }
        if (reads(index)) {
            dds_listener_t *listener = dds_create_listener((void *)index);
            dds_lset_data_available(listener, on_data_available);
            CHECK(dds_create_reader(participant, topic, qos, listener) > 0);
        }
    }
}
