# shellcheck shell=bash
# Runs and counts the steps of .ci/run and .ci/release-check. Source this file with the folder for the logs.
logs=$1
passed=0 failed=0
mkdir -p "$logs"
export WERROR=1 # warnings of the compiler are errors

# run NAME SECONDS COMMAND...: runs the command with a time limit, and saves its output, exit code and duration.
run() {
  local name=$1 seconds=$2 code=0 start=$SECONDS
  shift 2
  printf '== %s: %s\n' "$name" "$*"
  timeout --kill-after=30 "$seconds" "$@" </dev/null >"$logs/$name.log" 2>&1 &
  # timeout starts a process group of its own, which Ctrl-C does not reach.
  trap 'kill $!; exit 130' HUP INT TERM
  wait $! || code=$?
  trap - HUP INT TERM
  echo "$code $((SECONDS - start))" >"$logs/$name.end"
}

# count NAME: prints the result of a step that has run, and adds its last "N passed, N failed" line to the totals. A
# step that fails without a failed test counts as one failure. Sets `result`, and returns whether the step has passed.
count() {
  local name=$1 log="$logs/$1.log" code seconds totals failures=0
  read -r code seconds <"$logs/$name.end" || { code=1; seconds=0; }
  totals=$(grep -aE '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -n 1)
  if [[ $totals =~ ^([0-9]+)\ passed,\ ([0-9]+)\ failed$ ]]; then
    passed=$((passed + BASH_REMATCH[1])) failures=${BASH_REMATCH[2]}
  fi
  if [ "$code" != 0 ] && [ "$failures" = 0 ]; then failures=1; fi
  failed=$((failed + failures))
  if [ "$failures" != 0 ]; then tail -n 200 "$log"; fi
  result="exit code $code, $seconds s${totals:+, $totals}"
  printf '   %s: %s\n' "$name" "$result"
  [ "$failures" = 0 ]
}
