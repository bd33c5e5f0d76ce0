#!/bin/bash
# link.sh COMMAND...: runs a link command with the static form of each library that is not a part of glibc, for
# `make dist`. Prints the files of these libraries. CC is the compiler.
set -euo pipefail
command=() directories=() archives=()
for word; do
  if [[ $word = -L* ]]; then directories+=("${word#-L}"); fi
done

# find_archive FILE...: prints the path of the first file that the linker would find.
find_archive() {
  for file; do
    for path in "${directories[@]/%//$file}" "$($CC -print-file-name="$file")"; do
      if [ -f "$path" ]; then realpath "$path"; return; fi
    done
  done
  echo "make dist needs the static library $1. Install it, or name its directory with LDFLAGS=-LDIR." >&2
  return 1
}

for word; do
  case $word in
    -lc | -lm | -ldl | -lrt | -lpthread) command+=("$word") ;;
    -l:*) archives+=("$(find_archive "${word#-l:}")") ;;
    -l*) archives+=("$(find_archive "lib${word#-l}.a" "lib${word#-l}_a.a")") ;; # libuv_a.a before libuv 1.45
    *.a) archives+=("$word") ;;
    *.so | *.so.*) echo "make dist needs a static library in place of $word." >&2; exit 1 ;;
    *) command+=("$word") ;;
  esac
done

"${command[@]}" -Wl,--start-group "${archives[@]}" -Wl,--end-group -lm >&2
printf '%s\n' "${archives[@]}" | sort -u
