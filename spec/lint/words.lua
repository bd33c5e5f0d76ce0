--- Checks all text files of the project for forbidden text, such as markers of unfinished work and paths that exist on
-- one machine only. `kvserver spec/lint/words.lua .` prints each line with such text, and exits with 1 if it finds any.

local walk = require "spec.lint.walk"

local refused <const> = {
  { pattern = "%f[%w]TO" .. "DO%f[%W]", why = "a marker of unfinished work" },
  { pattern = "%f[%w]FIX" .. "ME%f[%W]", why = "a marker of unfinished work" },
  { pattern = "%f[%w]XX" .. "X%f[%W]", why = "a marker of unfinished work" },
  { pattern = "/ho" .. "me/", why = "a path that exists on one machine only" },
  { pattern = "/ro" .. "ot/", why = "a path that exists on one machine only" },
  { pattern = "127%.0%.0%.1:[1-9]%d?%f[%D]", path = "/spec/.*%.lua$",
    why = "a port that the spec does not own; use spec/support/closed_port.lua" },
  { pattern = "[ \t]$", why = "spaces at the end of the line" },
  { pattern = "^<<<<<<< ", why = "an unfinished merge" },
  { pattern = "^>>>>>>> ", why = "an unfinished merge" },
}

local function refuse_line(path, line)
  for _, rule in ipairs(refused) do
    if line:find(rule.pattern) and path:find(rule.path or "") then return ("%s: %s"):format(rule.why, line) end
  end
  return nil
end

walk.run {
  find = ("find '%s' '(' -name .git -o -name build -o -name 'kvdata*' -o -name '*.png' -o -name '*.gz' "
    .. "-o -name compile_commands.json -o -name .cache ')' -prune -o -type f -print"):format(arg[1] or "."),
  check = refuse_line,
}
