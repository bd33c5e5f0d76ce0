/* Gives gcov's counters pages of their own, which counters.c maps to a file. Needs -fdata-sections. */
SECTIONS {
  .counters (NOLOAD) : ALIGN(CONSTANT(MAXPAGESIZE)) {
    coverage_counters = .;
    *(.bss.__gcov0.*)
    . = ALIGN(CONSTANT(MAXPAGESIZE));
    coverage_counters_end = .;
  }
} INSERT BEFORE .bss;
