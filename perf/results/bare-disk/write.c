// Measures how fast one thread can store bytes, with no network and no checksums.
// It appends to new files in the current folder with direct I/O, and flushes after each MIB_PER_FLUSH
// and at the end. The writes do not wait for a flush, unless the disk makes them.
//
//     cc -O2 write.c -lm -o write && ./write FILES KIB_PER_WRITE MIB_PER_FLUSH SECONDS
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { IN_FLIGHT_BYTES = 16 << 20, ALLOCATION_BYTES = 64 << 20 };

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Waits for the end of a write. Flushes have the result 0.
static void await_write(aio_context_t context, long bytes) {
    struct io_event event = {0};
    while (event.res == 0)
        if (syscall(SYS_io_getevents, context, 1, 1, &event, NULL) != 1) err(1, "io_getevents");
    if (event.res != bytes) errx(1, "a write or a flush has failed");
}

int main(int count, char **words) {
    if (count != 5) errx(2, "expected FILES KIB_PER_WRITE MIB_PER_FLUSH SECONDS");
    long files = atol(words[1]), bytes = atol(words[2]) << 10, depth = IN_FLIGHT_BYTES / bytes;
    char *data = aligned_alloc(2 << 20, IN_FLIGHT_BYTES);
    madvise(data, IN_FLIGHT_BYTES, MADV_HUGEPAGE);
    for (long at = 0; at < IN_FLIGHT_BYTES; at++) data[at] = rand();
    int handles[files];
    for (long file = 0; file < files; file++)
        if ((handles[file] = open(".", O_TMPFILE | O_WRONLY | O_DIRECT, 0600)) < 0) err(1, "open");
    aio_context_t context = 0;
    if (syscall(SYS_io_setup, 4096, &context)) err(1, "io_setup");

    long begun = 0, ended = 0;
    double start = now(), pause = 0;
    for (; now() < start + atof(words[4]); begun++) {
        double before = now();
        for (; begun - ended >= depth; ended++) await_write(context, bytes);
        struct iocb write = {
            .aio_lio_opcode = IOCB_CMD_PWRITE,
            .aio_fildes = handles[begun % files],
            .aio_offset = begun / files * bytes,
            .aio_buf = (size_t)(data + begun % depth * bytes),
            .aio_nbytes = bytes,
        };
        struct iocb flush = {.aio_lio_opcode = IOCB_CMD_FDSYNC, .aio_fildes = write.aio_fildes};
        struct iocb *both[] = {&write, &flush};
        long jobs = (begun + 1) * bytes % (atol(words[3]) << 20) == 0 ? 2 : 1;
        if (write.aio_offset % ALLOCATION_BYTES == 0 &&
            fallocate(write.aio_fildes, 0, write.aio_offset, ALLOCATION_BYTES))
            err(1, "fallocate");
        if (syscall(SYS_io_submit, context, jobs, both) != jobs) err(1, "io_submit");
        pause = fmax(pause, now() - before);
    }
    for (; ended < begun; ended++) await_write(context, bytes);
    if (fdatasync(handles[0])) err(1, "fdatasync");
    printf("%.0f MB/s, longest pause %.0f ms\n", ended * bytes / 1e6 / (now() - start), pause * 1e3);
}
