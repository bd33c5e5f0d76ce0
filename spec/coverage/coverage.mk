# The part of the Makefile that measures which lines of src/ the specs run.

.PHONY: coverage coverage-report

COVERAGE := build/coverage

# The report is written even if a spec fails.
coverage: deps
	@command -v gcovr >/dev/null || $(call install,gcovr)
	+@$(AGAIN) all BUILD=$(COVERAGE) CC=gcc CFLAGS=-Og
	@rm -rf $(COVERAGE)/counters; mkdir $(COVERAGE)/counters
	@code=0; $(MAKE) --no-print-directory specs BUILD=$(COVERAGE) || code=$$?; \
	$(MAKE) --no-print-directory coverage-report; exit $$code

coverage-report:
	@find $(COVERAGE) -name '*.gcda' -delete; rm -rf $(COVERAGE)/report; mkdir $(COVERAGE)/report
	$(Q)KVSERVER_SPEC_WRITE_COVERAGE=1 $(COVERAGE)/kvserver
	$(Q)gcovr --filter src/ --gcov-ignore-parse-errors --csv $(COVERAGE)/report/files.csv \
	  --txt $(COVERAGE)/report/uncovered.txt --html-details $(COVERAGE)/report/index.html \
	  $(COVERAGE)/src
	@awk -F , -f spec/coverage/folders.awk $(COVERAGE)/report/files.csv
	@echo "The lines that no spec has run: $(COVERAGE)/report/index.html and $(COVERAGE)/report/uncovered.txt"

ifeq ($(BUILD),$(COVERAGE))
COUNTERS := $(BUILD)/spec/coverage/counters.o
$(OBJECTS): private COMPILE += --coverage -fdata-sections
$(COUNTERS): private COMPILE += -DCOUNTERS_DIRECTORY=\""$$PWD/$(BUILD)/counters"\"
$(OBJECTS) $(COUNTERS): spec/coverage/coverage.mk
$(BUILD)/kvserver: private LINK += --coverage -Wl,--wrap=__gcov_exit,-T,spec/coverage/counters.ld
$(BUILD)/kvserver: $(COUNTERS) spec/coverage/counters.ld
endif
