/* Adapts the program to ThreadSanitizer. Only `make SAN=thread` links this file. */
#include <dlfcn.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

/* libuv closes descriptors with syscall(SYS_close), which the sanitizer does not see. When another thread then gets the
 * same descriptor number, the sanitizer reports a data race. This function turns the call into a close(). */
long syscall(long number, ...) {
  long args[6];
  va_list list;
  va_start(list, number);
  for (size_t i = 0; i < 6; i++)
    args[i] = va_arg(list, long);
  va_end(list);
  if (number == SYS_close) return close((int)args[0]);
  long (*real)(long, ...);
  *(void **)&real = dlsym(RTLD_NEXT, "syscall");
  if (real == NULL) abort();
  return real(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

/* A node whose stop reaches its time limit calls _exit, possibly while it joins a thread. The sanitizer's _exit would
 * report that thread as leaked, so each _exit bypasses it. exit() still checks for leaked threads. */
void _exit(int status) {
  _Exit(status);
}

/* The first report ends the process with the code 66, so that neither _exit nor a kill can hide it. */
const char *default_options(void) __asm__("__tsan_default_options");
const char *default_options(void) {
  return "halt_on_error=1";
}
