// Prints what the container's seccomp filter does with each system call, without executing any.
//
// A second filter hands the marked calls to this program as their tracer. The kernel follows the stricter of two verdicts,
// so the tracer sees only the calls that the container's filter allows, and kills their process.
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>

#define MARK 0x7e57ca11L
#define CALLS 480
#define COUNT(array) (sizeof(array) / sizeof(*(array)))

// Personalities, socket families, operations of socketcall(2) and flags of clone(2), also beyond 32 bits.
static const long FIRST_ARGUMENTS[] = {0, 8, 40, 0x10000011, 0xffffffff, 0x100000008};

static long native(long number, long first) {
    return syscall(number, first, 0L, 0L, 0L, MARK) == -1 ? -errno : 0;
}

#ifdef __x86_64__
static long compatible(long number, long first) {
    __asm__ volatile("int $0x80" : "+a"(number) : "b"(first), "c"(0L), "d"(0L), "S"(0L), "D"(MARK) : "memory");
    return (int)number;
}
#endif

static void try_call(long (*call)(long, long), long number, long first) {
    pid_t child = fork();
    if (child == 0) {
        ptrace(PTRACE_TRACEME, 0, 0, 0);
        raise(SIGSTOP);
        _exit(-call(number, first));
    }

    int status;
    waitpid(child, &status, 0);
    ptrace(PTRACE_SETOPTIONS, child, 0, PTRACE_O_TRACESECCOMP);
    ptrace(PTRACE_CONT, child, 0, 0);
    waitpid(child, &status, 0);
    if (WIFEXITED(status)) {
        printf(" errno-%d", WEXITSTATUS(status));
        return;
    }

    printf(status >> 16 == PTRACE_EVENT_SECCOMP ? " allowed" : " killed");
    kill(child, SIGKILL);
    waitpid(child, &status, 0);
}

static void try_all(const char *abi, long (*call)(long, long)) {
    for (long number = 0; number < CALLS; number++) {
        printf("%s %ld:", abi, number);
        for (size_t index = 0; index < COUNT(FIRST_ARGUMENTS); index++) {
            try_call(call, number, FIRST_ARGUMENTS[index]);
        }
        printf("\n");
    }
}

int main(void) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[4])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, MARK, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRACE),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {COUNT(code), code};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) {
        perror("loading the filter");
        return 1;
    }

    try_all("native", native);
#ifdef __x86_64__
    try_all("32-bit", compatible);
#endif
    return 0;
}
