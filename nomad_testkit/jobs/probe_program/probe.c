// The program in the container image of probe jobs. It prints a line, and then exits (batch), sleeps (service) or
// serves the line (http). It links no C library, so that a job can carry it for each architecture.
//
// After a change, run build.sh and commit the binaries.

#include <fcntl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

// probe_image.py appends this to the binary, at this offset.
enum { SETTINGS_AT = 4096 };
static struct {
    char kind[8];
    char address[16];  // a struct sockaddr_in
    unsigned header_size, line_size;
    char log[4096];
    char response[1 << 20];  // the HTTP header, then the line
} settings;

static char scratch[4096];

// Make a system call, as syscall(2) describes. The fifth and sixth arguments are 0.
static long call(long number, long a, long b, long c, long d) {
#if defined(__x86_64__)
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = 0, r9 __asm__("r9") = 0;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9)
                     : "rcx", "r11", "memory");
    return number;
#elif defined(__aarch64__)
    register long x8 __asm__("x8") = number, x0 __asm__("x0") = a, x1 __asm__("x1") = b, x2 __asm__("x2") = c,
                  x3 __asm__("x3") = d, x4 __asm__("x4") = 0, x5 __asm__("x5") = 0;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3), "r"(x4), "r"(x5) : "memory");
    return x0;
#endif
}
#define CALL(name, a, b, c, d) call(SYS_##name, (long)(a), (long)(b), (long)(c), (long)(d))

static void sleep_for(long seconds, long milliseconds) {
    long time[] = {seconds, milliseconds * 1000000};
    CALL(nanosleep, time, 0, 0, 0);
}

// On a busy client, Nomad loses the output of a container that exits at once. Without the file, `read` fails.
static void await_log(void) {
    long log = CALL(openat, AT_FDCWD, settings.log, O_RDONLY, 0);
    do sleep_for(0, 50);
    while (CALL(read, log, scratch, 1, 0) == 0);
}

static void serve(void) {
    long listener = CALL(socket, AF_INET, SOCK_STREAM, 0, 0);
    CALL(bind, listener, settings.address, sizeof settings.address, 0);
    CALL(listen, listener, 16, 0, 0);
    for (;;) {
        long connection = CALL(accept, listener, 0, 0, 0);
        CALL(read, connection, scratch, sizeof scratch, 0);
        CALL(sendto, connection, settings.response, settings.header_size + settings.line_size, MSG_NOSIGNAL);
        CALL(close, connection, 0, 0, 0);
    }
}

void _start(void) {
    long binary = CALL(openat, AT_FDCWD, "/proc/self/exe", O_RDONLY, 0);
    if (CALL(pread64, binary, &settings, sizeof settings, SETTINGS_AT) <= 0) CALL(exit, 1, 0, 0, 0);
    CALL(write, STDOUT_FILENO, settings.response + settings.header_size, settings.line_size, 0);
    if (settings.kind[0] == 'h') serve();
    while (settings.kind[0] == 's') sleep_for(3600, 0);
    await_log();
    CALL(exit, 0, 0, 0, 0);
}
