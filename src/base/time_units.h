/* The factors between the units of time. */
#ifndef KV_BASE_TIME_UNITS_H
#define KV_BASE_TIME_UNITS_H

enum {
  NS_PER_US = 1000,
  NS_PER_MS = 1000000,
  NS_PER_SECOND = 1000000000,
  US_PER_MS = 1000,
  US_PER_SECOND = 1000000,
  MS_PER_SECOND = 1000
};

#endif
