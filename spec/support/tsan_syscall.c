/* Only `make SAN=thread` links this file into the program. libuv closes descriptors with syscall(SYS_close), which
 * ThreadSanitizer does not see. When another thread then gets the same descriptor number, the sanitizer reports a
 * data race. This function turns the call into a close() that the sanitizer sees. */
#include <dlfcn.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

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
