// Slows the clocks and timers of a node by FACTOR, so that it keeps up with them under Valgrind.
// `single-requests` compiles and preloads this. START_FILE has the monotonic time in nanoseconds from which it applies.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <linux/io_uring.h>
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>

enum { DESCRIPTORS_MAX = 4096, TIMEOUTS_MAX = 16, SECOND = 1000000000 };
typedef struct timespec Time;
typedef struct {
    unsigned *head, *tail, size;
    struct io_uring_sqe *entries;
} Ring;

static Ring rings[DESCRIPTORS_MAX];
static volatile long *start;
static long (*kernel)(long, ...);

__attribute__((constructor)) static void set_up(void) {
    kernel = dlsym(RTLD_NEXT, "syscall");
    start = mmap(0, sizeof *start, PROT_READ, MAP_SHARED, open(START_FILE, O_RDONLY | O_CLOEXEC), 0);
}

static long nanos(const Time *time) { return time->tv_sec * SECOND + time->tv_nsec; }
static Time time_of(long nanos) { return (Time){nanos / SECOND, nanos % SECOND}; }
static long factor(void) { return *start ? FACTOR : 1; }
// A very long timeout would overflow.
static Time stretched(const Time *time) { return time->tv_sec > 86400 ? *time : time_of(nanos(time) * factor()); }
static Time real_deadline(const Time *slow) { return time_of(*start + (nanos(slow) - *start) * factor()); }

int clock_gettime(clockid_t id, Time *time) {
    if (!start) set_up();
    int result = kernel(SYS_clock_gettime, id, time);
    if (id != CLOCK_MONOTONIC && id != CLOCK_BOOTTIME && id != CLOCK_REALTIME) return result;
    Time now = *time;
    if (id != CLOCK_MONOTONIC) kernel(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    long elapsed = nanos(&now) - *start;
    if (elapsed > 0) *time = time_of(nanos(time) - elapsed + elapsed / factor());
    return result;
}

int timerfd_settime(int fd, int flags, const struct itimerspec *timer, struct itimerspec *old) {
    struct itimerspec slow = {stretched(&timer->it_interval), stretched(&timer->it_value)};
    return kernel(SYS_timerfd_settime, fd, flags, &slow, old);
}

int epoll_wait(int fd, struct epoll_event *events, int count, int ms) {
    return epoll_pwait(fd, events, count, ms > 0 && ms < 1000000 ? ms * factor() : ms, 0);
}

// Only the allocator's background threads call this, with the monotonic clock. They would spin on a deadline in the past.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const Time *deadline) {
    Time real = real_deadline(deadline);
    return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &real);
}

static Ring map_ring(int fd, const struct io_uring_params *params) {
    unsigned size = params->sq_entries;
    char *ring = mmap(0, params->sq_off.array + 4 * size, PROT_READ, MAP_SHARED, fd, IORING_OFF_SQ_RING);
    void *entries = mmap(0, size * sizeof(struct io_uring_sqe), PROT_READ | PROT_WRITE, MAP_SHARED, fd, IORING_OFF_SQES);
    return (Ring){(unsigned *)(ring + params->sq_off.head), (unsigned *)(ring + params->sq_off.tail), size, entries};
}

// Points the queued timeouts to longer ones in `times`.
static void stretch_timeouts(Ring *ring, Time *times) {
    Time *next = times;
    for (unsigned at = *ring->head; at != *ring->tail && next < times + TIMEOUTS_MAX; at++) {
        struct io_uring_sqe *entry = ring->entries + at % ring->size;
        if (entry->opcode != IORING_OP_TIMEOUT && entry->opcode != IORING_OP_TIMEOUT_REMOVE) continue;
        __u64 *time = entry->opcode == IORING_OP_TIMEOUT ? &entry->addr : &entry->addr2;
        if (!*time) continue;
        *next = stretched((Time *)*time);
        *time = (__u64)next++;
    }
}

long syscall(long number, long a, long b, long c, long d, long e, long f) {
    // The allocator may run before the constructor.
    if (!start) set_up();
    Time times[TIMEOUTS_MAX];
    if (number == SYS_futex && (b & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && d) {
        times[0] = real_deadline((Time *)d);
        d = (long)times;
    }
    unsigned fd = a;
    if (number == SYS_io_uring_enter && fd < DESCRIPTORS_MAX && rings[fd].size) stretch_timeouts(&rings[fd], times);
    long result = kernel(number, a, b, c, d, e, f);
    if (number == SYS_io_uring_setup && result >= 0 && result < DESCRIPTORS_MAX) rings[result] = map_ring(result, (void *)b);
    return result;
}
