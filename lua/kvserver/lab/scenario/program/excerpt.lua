--- Finds what matters in the output of a program that has failed: a crash, the names of failed tests, or else its last
-- lines. Test runners end with their counters, and crashes with the bottom of a stack, so the end alone says little.
--
--     excerpt.of { "not ok 1 - saves the order", ... }  --> { tests = { "saves the order" }, lines = { ... } }
local M = {}

local LINES_MAX <const> = 8

-- The first line of a crash matches a pattern in `line`. If the row has `stack`, a line that matches it must follow;
-- then the line before the stack also serves, because a program can catch a panic and print it in its own way.
local CRASHES <const> = {
  { -- Go
    line = { "^panic: ", "^fatal error: " }, stack = "^goroutine %d+ .*%[.*%]:$",
    noise = { "^goroutine %d", "^runtime[./]", "^panic%(", "^\t%S*runtime/", "^%[signal " },
  },
  { line = { "^thread '.*'.* panicked at " }, noise = { "^note: run with" } }, -- Rust
  { line = { "ERROR: %a+Sanitizer: " } },
  { line = { "^FATAL ERROR: .*out of memory" } }, -- Node.js
  { line = { "^Fatal Python error: " } },
}

-- A pattern in `failed` captures the name of a failed test. The excerpt begins at the first line that matches `details`
-- (%s stands for the name), or else at the line with the name. In both tables, it has no lines that match `noise`, and
-- only those that match `only`.
local RUNNERS <const> = {
  { -- pytest
    failed = {
      "^FAILED (%S+%.py::[%w_:]+%b[])", "^FAILED (%S+%.py::%S+)", "^ERROR (%S+%.py::[%w_:]+%b[])",
      "^ERROR (%S+%.py::%S+)", "^ERROR (%S+%.py)$", "^ERROR (%S+%.py) %- ",
    },
    details = "^E   ", only = { "^E   ", "^%S+%.py:%d+: %u", "^FAILED ", "^ERROR " },
  },
  { -- node:test, and others that write TAP
    failed = { "^%s*not ok %d+ %- (.+)$", "^%s*not ok %d+ (.+)$" },
    noise = { "^%s*%-%-%-$", "^%s*duration_ms:", "^%s*failureType:", "^%s*type:", "^%s*stack:", "[( ]node:%a" },
  },
  { -- node:test with --test-reporter=spec
    failed = { "^%s*✖ (.+) %([%d.]+ms%)$" }, noise = { "^ℹ ", "[( ]node:%a" },
  },
  { -- go test; with -v, the messages of a test come before its result
    failed = { "^%s*%-%-%- FAIL: (%S+)" }, details = "^=== RUN +%s$", noise = { "^=== " },
  },
}
local IS_EXCUSED <const> = { " # [Tt][Oo][Dd][Oo]", " # [Ss][Kk][Ii][Pp]" } -- directives of TAP: the test may fail

local function match_any(line, patterns)
  for _, pattern in ipairs(patterns or {}) do
    local found <const> = line:match(pattern)
    if found then return found end
  end
  return nil
end

local function find(lines, patterns)
  for i, line in ipairs(lines) do
    if match_any(line, patterns) then return i end
  end
  return nil
end

local function lines_from(lines, first, row)
  local list <const> = {}
  for i = first, #lines do
    if #list == LINES_MAX then break end
    local line <const> = lines[i]
    if not match_any(line, row.noise) and (not row.only or match_any(line, row.only)) then list[#list + 1] = line end
  end
  return list
end

-- Returns the number of the first line of a crash, and its row.
local function find_crash(lines)
  for _, row in ipairs(CRASHES) do
    local first <const>, stack <const> = find(lines, row.line), row.stack and find(lines, { row.stack })
    if stack then return first and first < stack and first or math.max(1, stack - 1), row end
    if first and not row.stack then return first, row end
  end
  return nil
end

-- Returns the names of the failed tests, the number of the first line about them, and the row of their runner.
local function find_tests(lines)
  for _, row in ipairs(RUNNERS) do
    local names <const>, has <const>, first = {}, {}, nil
    for i, line in ipairs(lines) do
      local name <const> = match_any(line, row.failed)
      if name and not has[name] and not match_any(line, IS_EXCUSED) then
        names[#names + 1], has[name], first = name:gsub("\\([#\\])", "%1"), true, first or i
      end
    end
    if first then
      local details <const> = row.details and find(lines, { row.details:format((names[1]:gsub("%p", "%%%0"))) })
      return names, details or first, row
    end
  end
  return nil
end

--- Examines the output of a program.
-- @tparam {string,...} lines without empty lines and colours
-- @treturn table `lines` (the few that matter), `crash` (the first line of a crash, or nil), and `tests` (the names of
-- the failed tests, or nil)
function M.of(lines)
  local tests <const>, first_of_tests <const>, runner <const> = find_tests(lines)
  local first_of_crash <const>, crash <const> = find_crash(lines)
  local first <const> = first_of_crash or first_of_tests or math.max(1, #lines - LINES_MAX + 1)
  return { lines = lines_from(lines, first, crash or runner or {}), crash = lines[first_of_crash], tests = tests }
end

return M
