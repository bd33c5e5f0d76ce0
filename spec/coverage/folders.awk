# Prints the line coverage of each folder in src/. The input is gcovr's CSV: file, lines, covered lines, ...
function row(name, total, run) {
  printf "%-18s %7d %10d %8.1f%%\n", name, total, total - run, 100 * run / total
}
NR > 1 && $2 > 0 {
  split($1, path, "/")
  folder = path[1] "/" path[2]
  if (!(folder in lines)) folders[++count] = folder
  lines[folder] += $2; covered[folder] += $3
  all_lines += $2; all_covered += $3
}
END {
  printf "%-18s %7s %10s %9s\n", "folder", "lines", "uncovered", "coverage"
  for (i = 1; i <= count; i++) row(folders[i], lines[folders[i]], covered[folders[i]])
  row("total", all_lines, all_covered)
}
