-- Tests the lint that reports external symbols and static variables. It runs on small object files.

local directory = require "spec.support.directory"
local process = require "kvserver.process"

-- Compiles each source (name -> text) to an object file, and runs the lint. Returns the lint's output and exit code.
local function lint(sources)
  local dir <close> = directory.new()
  local compile = { "/usr/bin/gcc", "-O2", "-c" }
  for name, source in pairs(sources) do
    compile[#compile + 1] = name .. ".c"
    dir:write(name .. ".c", source .. "\n")
  end
  if next(sources) then assert.equal(0, process.run({ args = compile, cwd = dir.path }).code) end
  local result = process.run { args = { process.self(), "spec/lint/purity.lua", dir.path } }
  return (result.stdout:gsub(dir.path:gsub("%p", "%%%0") .. "/", "")), result.code
end

describe("the lint for external symbols and static variables", function()
  it("accepts calls between the files, calls of memmove, and constants that contain addresses", function()
    local output, code = lint {
      a = "int b(int); int a(int x) { return b(x); }",
      b = "static const int k[] = {1, 2}; int b(int x) { return k[x]; }",
      c = "void *memmove(void *, const void *, unsigned long); void c(char *p) { memmove(p, p + 1, 1000); }",
      d = 'static const char *const k[] = {"a", "b"}; const char *d(int x) { return k[x]; }',
    }
    assert.same({ "", 0 }, { output, code })
  end)

  it("reports external symbols, such as functions for time, randomness, allocation and output", function()
    local output, code = lint {
      a = "long time(long *); long a(void) { return time(0); }",
      b = "int rand(void); int b(void) { return rand(); }",
      c = "void *malloc(unsigned long); void *c(void) { return malloc(1); }",
      d = 'int puts(const char *); int d(void) { return puts("d"); }',
      e = "int getpid(void); int (*e(void))(void) { return getpid; }",
      f = "extern int environment; int f(void) { return environment; }",
    }
    assert.equal("a.o: the external symbol time is not allowed\nb.o: the external symbol rand is not allowed\n"
      .. "c.o: the external symbol malloc is not allowed\nd.o: the external symbol puts is not allowed\n"
      .. "e.o: the external symbol getpid is not allowed\n"
      .. "f.o: the external symbol environment is not allowed\n", output)
    assert.equal(1, code)
  end)

  it("reports variables that keep their value between calls", function()
    local output, code = lint {
      a = "int a(void) { static int count; return ++count; }",
      b = "int b = 7;",
      c = "int c;",
      d = "_Thread_local int d;",
      e = "_Thread_local int e = 7;",
      f = "int outside; int *f = &outside;",
    }
    assert.equal("a.o: the variable count.0 has static storage\nb.o: the variable b has static storage\n"
      .. "c.o: the variable c has static storage\nd.o: the variable d has static storage\n"
      .. "e.o: the variable e has static storage\nf.o: the variable f has static storage\n"
      .. "f.o: the variable outside has static storage\n", output)
    assert.equal(1, code)
  end)

  it("fails without object files, so that a wrong path is noticed", function()
    local output, code = lint {}
    assert.matches("^no object files: ", output)
    assert.equal(1, code)
  end)
end)
