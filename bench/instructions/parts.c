/* Gives Callgrind, which sees only C functions, a function of its own for each part of a Python program. */
#include <valgrind/callgrind.h>

/* Declared here, so that Python's headers are not needed. */
void *PyObject_Call(void *function, void *arguments, void *keywords);

/* Defines part_00 to part_ff. Compile without optimization, which would merge them or turn their calls into jumps.
 * Python calls them through enter_00 to enter_ff, because Callgrind does not recognize a call that libffi makes. */
#define PART(n) \
    static void *part_##n(void *call, void *args, void *kwargs) { return PyObject_Call(call, args, kwargs); } \
    void *enter_##n(void *call, void *args, void *kwargs) { return part_##n(call, args, kwargs); }
#define SIXTEEN(n) \
    PART(n##0) PART(n##1) PART(n##2) PART(n##3) PART(n##4) PART(n##5) PART(n##6) PART(n##7) \
    PART(n##8) PART(n##9) PART(n##a) PART(n##b) PART(n##c) PART(n##d) PART(n##e) PART(n##f)
SIXTEEN(0) SIXTEEN(1) SIXTEEN(2) SIXTEEN(3) SIXTEEN(4) SIXTEEN(5) SIXTEEN(6) SIXTEEN(7)
SIXTEEN(8) SIXTEEN(9) SIXTEEN(a) SIXTEEN(b) SIXTEEN(c) SIXTEEN(d) SIXTEEN(e) SIXTEEN(f)

void start_counting(void) { CALLGRIND_START_INSTRUMENTATION; }

void stop_counting(void) {
    CALLGRIND_DUMP_STATS;
    CALLGRIND_STOP_INSTRUMENTATION;
}
