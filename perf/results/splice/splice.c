// Sends a file over loopback in pieces of 1 MiB, in one of two ways, and prints one row of results.
//
//     cc -O2 -msse4.2 splice.c -o splice && ./splice FILE send|splice cold|warm
//
// `send` does what the broker does: a direct read into huge pages, a CRC32C over all bytes, and an
// ordinary send. When it is warm, it sends from that memory. `splice` moves pages from the page
// cache through a pipe, and verifies nothing. The sender runs on CPU 0 and the receiver on CPU 1.
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <nmmintrin.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { PIECE = 1 << 20 };
#define MUST(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))
static volatile unsigned long checksum;

static double seconds(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void pin(int cpu) {
    cpu_set_t set;
    CPU_ZERO(&set);
    CPU_SET(cpu, &set);
    MUST(sched_setaffinity(0, sizeof set, &set) == 0);
}

// Four interleaved streams cost as much as a good implementation of CRC32C.
static void verify(const unsigned long *words) {
    unsigned long crc[4] = {0}, quarter = PIECE / 32;
    for (unsigned long at = 0; at < quarter; at++)
        for (int k = 0; k < 4; k++) crc[k] = _mm_crc32_u64(crc[k], words[k * quarter + at]);
    checksum = crc[0] ^ crc[1] ^ crc[2] ^ crc[3];
}

static int connect_to_receiver(void) {
    struct sockaddr_in address = {AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    socklen_t size = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    MUST(bind(listener, (void *)&address, size) == 0 && listen(listener, 1) == 0);
    MUST(getsockname(listener, (void *)&address, &size) == 0);
    if (fork() == 0) {
        static char sink[PIECE];
        pin(1);
        for (int in = accept(listener, 0, 0); read(in, sink, PIECE) > 0;) {}
        exit(0);
    }
    int out = socket(AF_INET, SOCK_STREAM, 0);
    MUST(connect(out, (void *)&address, size) == 0);
    return out;
}

int main(int count, char **words) {
    MUST(count == 4);
    int splices = !strcmp(words[2], "splice"), is_cold = !strcmp(words[3], "cold"), ends[2];
    int out = connect_to_receiver(), file = open(words[1], splices ? O_RDONLY : O_DIRECT);
    MUST(file >= 0 && pipe(ends) == 0 && fcntl(ends[1], F_SETPIPE_SZ, PIECE) >= PIECE);
    pin(0);
    long bytes = lseek(file, 0, SEEK_END) / PIECE * PIECE;
    char *memory = mmap(0, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    MUST(memory != MAP_FAILED && madvise(memory, bytes, MADV_HUGEPAGE) == 0);
    // This warms the cache of either way. It also takes the first page faults out of the result.
    for (long at = 0; at < bytes; at += PIECE)
        MUST(pread(file, memory + (splices ? 0 : at), PIECE, at) == PIECE);
    if (is_cold) MUST(posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED) == 0);

    double began = seconds(CLOCK_MONOTONIC), cpu = seconds(CLOCK_PROCESS_CPUTIME_ID);
    for (loff_t at = 0; at < bytes;) {
        if (splices) {
            long left = splice(file, &at, ends[1], 0, PIECE, 0), moved = 0;
            MUST(left > 0);
            for (; left > 0; left -= moved) MUST((moved = splice(ends[0], 0, out, 0, left, 0)) > 0);
            continue;
        }
        if (is_cold) {
            MUST(pread(file, memory + at, PIECE, at) == PIECE);
            verify((void *)(memory + at));
        }
        MUST(write(out, memory + at, PIECE) == PIECE);
        at += PIECE;
    }
    cpu = seconds(CLOCK_PROCESS_CPUTIME_ID) - cpu;
    close(out);
    wait(0);
    printf("{\"way\":\"%s\",\"cache\":\"%s\",\"megabytes_per_second\":%.0f,", words[2], words[3],
           bytes / 1e6 / (seconds(CLOCK_MONOTONIC) - began));
    printf("\"cpu_seconds_per_gb\":%.3f}\n", cpu / (bytes / 1e9));
}
