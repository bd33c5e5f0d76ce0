/* Replaces __longjmp_chk in builds with ThreadSanitizer.
 *
 * ThreadSanitizer keeps its own stack of running functions and shortens it in longjmp. Debian's liblua is built with
 * _FORTIFY_SOURCE, so it calls __longjmp_chk, which the sanitizer does not intercept. Without this file, each Lua error
 * and each yield would leave frames on the sanitizer's stack. The stack traces that it records for allocations would
 * keep growing and use gigabytes of memory within minutes. The replacement below calls longjmp. */
#include <setjmp.h>

#ifdef __has_feature /* clang does not define __SANITIZE_THREAD__ */
#if __has_feature(thread_sanitizer)
#define CLANG_SANITIZES_THREADS
#endif
#endif

#if defined(__SANITIZE_THREAD__) || defined(CLANG_SANITIZES_THREADS)
/* The name is reserved, but it must match the function of the C library. */
// NOLINTNEXTLINE(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
_Noreturn void __longjmp_chk(jmp_buf where, int value);

_Noreturn void __longjmp_chk(jmp_buf where, int value) {
  longjmp(where, value);
}
#else
/* ISO C does not allow an empty file. */
typedef int nothing_to_do_without_thread_sanitizer;
#endif
