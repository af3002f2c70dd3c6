// The load generator of the members that are written in C, and the counterpart of the Rust crate.
// The crate's README describes the commands. Times are nanoseconds on the monotonic clock.
//
// The header of a message is its due time, or 0. That of a request is the address of its Request.

#include "load.h"

#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdint.h>
#include <string.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum {
    SECOND = 1000000000,
    // The ids of the lines that a member prints without a command.
    READY = 0,
    JOINED = 1,
    // The bytes that an unpaced publisher sends between two readings of the clock.
    BYTES_PER_CLOCK_READING = 4096,
    // The time after the end of a job at which a missing reply counts as a failure.
    REPLY_TIMEOUT_SECONDS = 10,
};

// The results of a job, or the messages of a topic, since the last report.
typedef struct {
    atomic_long successes, failures;
    // Protects the latencies.
    pthread_mutex_t lock;
    long *latencies;
    long length, capacity;
} Tally;

typedef enum { PUBLISH, CALL, PUBLISH_AND_WAIT } Operation;

// The arguments and the state of the commands `pub`, `call` and `ack`.
typedef struct {
    Operation operation;
    long id, target, size, tasks, interval, start, end, spread;
    Tally tally;
    // Posted whenever a request has all its replies and is not repeated.
    sem_t finished;
} Job;

typedef struct {
    Job *job;
    long due;
    atomic_int missing_replies;
    char data[];
} Request;

int rank, members;
bool subscribed[TOPICS], published[TOPICS];

static const char *system_name;
static Tally received[TOPICS];

bool has_option(const char *option) {
    return strstr(system_name, option) != NULL;
}

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static struct timespec to_timespec(long nanos) {
    return (struct timespec){.tv_sec = nanos / SECOND, .tv_nsec = nanos % SECOND};
}

static void record(Tally *tally, bool is_success) {
    atomic_fetch_add(is_success ? &tally->successes : &tally->failures, 1);
}

static void record_latency(Tally *tally, long due) {
    long latency = now() - due;
    pthread_mutex_lock(&tally->lock);
    if (tally->length == tally->capacity) {
        tally->capacity += 1 << 16;
        tally->latencies = realloc(tally->latencies, sizeof(long) * tally->capacity);
        CHECK(tally->latencies != NULL);
    }
    tally->latencies[tally->length++] = latency;
    pthread_mutex_unlock(&tally->lock);
}

static int ascending(const void *a, const void *b) {
    long first = *(const long *)a, second = *(const long *)b;
    return (first > second) - (first < second);
}

// The latencies must be sorted.
static long percentile(const Tally *tally, int percent) {
    return tally->length == 0 ? 0 : tally->latencies[(tally->length - 1) * percent / 100];
}

// Prints the answer to the command `id`, and starts again from zero.
static void report(Tally *tally, long id) {
    pthread_mutex_lock(&tally->lock);
    qsort(tally->latencies, tally->length, sizeof(long), ascending);
    long successes = atomic_exchange(&tally->successes, 0);
    long failures = atomic_exchange(&tally->failures, 0);
    printf("%ld %ld %ld %ld %ld %ld\n", id, successes, failures, percentile(tally, 50),
           percentile(tally, 99), percentile(tally, 100));
    tally->length = 0;
    pthread_mutex_unlock(&tally->lock);
}

void on_message(long topic, const void *header) {
    long due;
    memcpy(&due, header, HEADER_LEN);
    if (due != 0) {
        record_latency(&received[topic], due);
    }
    record(&received[topic], true);
}

static long next_size(const Job *job) {
    static _Thread_local uint64_t random;
    random = random * 6364136223846793005 + 1;
    return job->size - (((random >> 32) * job->spread) >> 32);
}

static void send_request(Request *request, long due) {
    Job *job = request->job;
    request->due = due;
    request->missing_replies = job->operation == CALL ? 1 : members - 1;
    system_request(job->operation == CALL ? job->target : ALL, request->data, next_size(job));
}

// A reply may arrive at any later time, so neither a request nor its job is ever freed.
static void start_request(Job *job, long due) {
    Request *request = calloc(1, sizeof *request + job->size);
    CHECK(request != NULL);
    request->job = job;
    memcpy(request->data, &request, HEADER_LEN);
    send_request(request, due);
}

void on_reply(const void *header) {
    Request *request;
    memcpy(&request, header, HEADER_LEN);
    if (--request->missing_replies > 0) {
        return;
    }
    Job *job = request->job;
    record_latency(&job->tally, request->due);
    record(&job->tally, true);
    long time = now();
    if (job->interval == 0 && time < job->end) {
        send_request(request, time);
    } else {
        sem_post(&job->finished);
    }
}

static void wait_until(int timer, long tick) {
    while (now() < tick) {
        uint64_t expirations;
        CHECK(read(timer, &expirations, sizeof expirations) == sizeof expirations);
    }
}

static void run_publisher(Job *job, int timer) {
    char *data = malloc(job->size);
    CHECK(data != NULL);
    memset(data, 7, job->size);
    memset(data, 0, HEADER_LEN);
    wait_until(timer, job->start);
    if (job->interval == 0) {
        while (now() < job->end) {
            for (int i = 0; i <= BYTES_PER_CLOCK_READING / job->size; i++) {
                record(&job->tally, system_publish(job->target, data, next_size(job)));
            }
        }
    } else {
        for (long due = job->start; due < job->end; due += job->interval) {
            wait_until(timer, due);
            memcpy(data, &due, HEADER_LEN);
            record(&job->tally, system_publish(job->target, data, job->size));
            if (now() < due + job->interval) {
                system_flush(job->target);
            }
        }
    }
    system_flush(job->target);
    free(data);
}

// Starts the requests of a job, and returns their number. on_reply repeats the unpaced ones.
static long start_requests(Job *job, int timer) {
    long count = 0;
    wait_until(timer, job->start);
    if (job->interval == 0) {
        for (; count < job->tasks; count++) {
            start_request(job, now());
        }
    } else {
        for (long due = job->start; due < job->end; due += job->interval) {
            wait_until(timer, due);
            start_request(job, due);
            count++;
        }
    }
    return count;
}

static void wait_for_replies(Job *job, long requests) {
    long seconds = (job->end - now()) / SECOND + 1 + REPLY_TIMEOUT_SECONDS;
    struct timespec deadline = {.tv_sec = time(NULL) + seconds};
    for (long i = 0; i < requests; i++) {
        if (sem_timedwait(&job->finished, &deadline) != 0) {
            record(&job->tally, false);
        }
    }
}

static void *run_job(void *argument) {
    Job *job = argument;
    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    struct itimerspec times = {
        .it_interval = to_timespec(job->interval),
        .it_value = to_timespec(job->start),
    };
    CHECK(timerfd_settime(timer, TFD_TIMER_ABSTIME, &times, NULL) == 0);
    long requests = 0;
    if (job->operation == PUBLISH) {
        run_publisher(job, timer);
    } else {
        requests = start_requests(job, timer);
    }
    close(timer);
    wait_for_replies(job, requests);
    report(&job->tally, job->id);
    return NULL;
}

static void spawn_job(Operation operation, const char *line) {
    Job *job = calloc(1, sizeof *job);
    CHECK(job != NULL);
    job->operation = operation;
    CHECK(sscanf(line, "%*s %ld %ld %ld %ld %ld %ld %ld %ld", &job->id, &job->target, &job->size,
                 &job->tasks, &job->interval, &job->start, &job->end, &job->spread) == 8);
    CHECK(job->size >= HEADER_LEN + job->spread);
    CHECK(sem_init(&job->finished, 0, 0) == 0);
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, run_job, job) == 0);
    CHECK(pthread_detach(thread) == 0);
}

static void execute(const char *line) {
    long id, topic;
    if (sscanf(line, "count %ld", &id) == 1) {
        long sum = 0;
        for (topic = 0; topic < TOPICS; topic++) {
            sum += received[topic].successes;
        }
        printf("%ld %ld\n", id, sum);
    } else if (sscanf(line, "take %ld %ld", &id, &topic) == 2) {
        CHECK(topic >= 0 && topic < TOPICS);
        report(&received[topic], id);
    } else if (sscanf(line, "pub %ld", &id) == 1) {
        spawn_job(PUBLISH, line);
    } else if (sscanf(line, "call %ld", &id) == 1) {
        spawn_job(CALL, line);
    } else if (sscanf(line, "ack %ld", &id) == 1) {
        spawn_job(PUBLISH_AND_WAIT, line);
    } else {
        fprintf(stderr, "unknown command: %s", line);
        exit(2);
    }
}

// Marks the topics of a comma-separated list.
static void parse_topics(char *list, bool *topics) {
    for (char *item = strtok(list, ","); item != NULL; item = strtok(NULL, ",")) {
        int topic = atoi(item);
        CHECK(topic >= 0 && topic < TOPICS);
        topics[topic] = true;
    }
}

int main(int argc, char **argv) {
    if (argc != 6) {
        fprintf(stderr, "usage: %s SYSTEM RANK MEMBERS SUBSCRIBED PUBLISHED\n", argv[0]);
        return 2;
    }
    system_name = argv[1];
    rank = atoi(argv[2]);
    members = atoi(argv[3]);
    parse_topics(argv[4], subscribed);
    parse_topics(argv[5], published);
    setlinebuf(stdout);

    system_join();
    printf("%d\n%d\n", JOINED, READY);
    char line[256];
    while (fgets(line, sizeof line, stdin) != NULL) {
        execute(line);
    }
    // The libraries' threads are still running, so their exit handlers must not.
    _exit(0);
}
