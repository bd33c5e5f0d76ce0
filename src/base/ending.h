/* Tells all threads that the process is about to end. Freeing millions of keys one by one takes seconds, and the kernel
 * takes all memory back much faster. So large structures are no longer freed from then on. */
#ifndef KV_BASE_ENDING_H
#define KV_BASE_ENDING_H

#include <stdbool.h>
#include <stdint.h>

void ending_begin(void);
/* Returns whether memory may be left to the kernel. Always false if a sanitizer looks for leaks. */
bool ending_leaves_memory(void);

/* The time of machine_clock_us at which the process exits, whatever it is doing; UINT64_MAX: none is set. */
void ending_set_deadline_us(uint64_t at_us);
uint64_t ending_deadline_us(void);

#endif
