-- Tests the power cut of src/lab/power with shell commands. `sync FILE` calls fsync, and `sync -d FILE` fdatasync.
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local processes = require "kvserver.world.processes"
local power = require "kvserver.power"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local it <const> = require("spec.support.watched").only_if_allowed(it, pending)

local Machine = {}
Machine.__index = Machine

local function shell(folder, script)
  local ended <const> = process.run { args = { "sh", "-ec", script }, cwd = folder }
  assert.equal(0, ended.code, ended.stderr)
  return ended.stdout
end

-- Returns a machine with the watched folder `data`, beside which is the folder `outside`. `setup` runs in `data` first.
local function new_machine(setup)
  local self <const> = setmetatable({ dir = directory.new(), output = "", ended = task.event() }, Machine)
  self.data = self.dir.path .. "/data"
  shell(self.dir.path, "mkdir data outside; cd data; " .. (setup or ""))
  self.watch, self.socket = assert(power.watch_syncs(self.data))
  return self
end

function Machine:start(script)
  self.processes = processes.start {
    args = { "sh", "-ec", script }, cwd = self.data, env = {}, syncs = self.socket,
    on_end = function(code) self.ended:set(code) end,
    on_output = function(_, bytes) self.output = self.output .. (bytes or "") end,
  }
end

function Machine:finish()
  assert.same({ true, 0 }, { self.ended:wait(120000) }, self.output)
end

-- Returns the changes as a sorted text.
function Machine:cut_power()
  self.watch:stop()
  self.processes:destroy()
  local lines <const> = {}
  for i, change in ipairs(self.watch:restore()) do
    local sizes <const> = change.kind == "content" and (" %d>%d"):format(change.before, change.after) or ""
    lines[i] = change.kind .. " " .. change.path .. sizes
  end
  table.sort(lines)
  return table.concat(lines, ", ")
end

function Machine:run_and_cut(script)
  self:start(script)
  self:finish()
  return self:cut_power()
end

-- Returns each name with its content, or with its kind.
function Machine:listing(folder)
  return (shell(folder or self.data, [[find . -mindepth 1 | LC_ALL=C sort | while read -r name; do
    if [ -L "$name" ]; then what="->$(readlink "$name")"; elif [ -f "$name" ]; then what="=$(tr '\0' 0 <"$name")"
    elif [ -d "$name" ]; then what=/; else what='|'; fi; printf '%s%s ' "${name#./}" "$what"; done]]):gsub(" $", ""))
end

function Machine:__close()
  if self.processes then self.processes:destroy() end
  self.watch:close()
  self.dir:remove()
end

local function python(code)
  return ("python3 -Sc 'import ctypes, mmap, os, signal, threading; libc = ctypes.CDLL(None, use_errno=True)\n%s'")
    :format(code)
end

describe("a power cut", function()
  -- What the folder had before, what the program does, what is left, and the changes.
  for title, row in pairs {
    ["keeps what was there before the start"] = { "echo 1 >a", "true", "a=1", "" },
    ["leaves a file with the content of its last sync"] = {
      "", "printf 12 >a; sync a; printf 34 >>a; sync -d a; printf 5 >>a", "a=1234", "content data/a 5>4",
    },
    ["undoes a truncation, and a write in the middle"] = {
      "printf 123 >a; printf 123 >b", ": >a; printf x | dd of=b conv=notrunc 2>&1", "a=123 b=123",
      "content data/a 0>3, content data/b 3>3",
    },
    ["keeps a truncation, a hole and zeros that were synced"] = {
      "printf 123 >a; printf 123 >b", ": >a; truncate -s 2 a; head -c 1 /dev/zero >b; sync a b; echo | tee -a a >>b",
      "a=00 b=0", "content data/a 3>2, content data/b 2>1",
    },
    ["leaves a file empty that was never synced"] = { "", "printf 1 >a; sync .", "a=", "content data/a 1>0" },
    ["removes the names since the last sync"] = {
      "", "printf 1 >a; sync a; mkdir d; printf 2 >d/b", "a=1", "removed data/d, removed data/d/b",
    },
    ["undoes a rename whose folder was not synced"] = {
      "printf 1 >a", "printf 2 >new; sync new; mv new a", "a=1 new=2", "returned data/a, returned data/new",
    },
    ["keeps a rename after the sync of any file"] = {
      "printf 1 >a; : >b", "printf 2 >new; sync new; mv new a; sync b", "a=2 b=", "",
    },
    ["keeps a new name in a folder below, which had long been unchanged"] = {
      "mkdir -p d/e; sleep 0.03", "sync .; printf 1 >d/e/a; sync d/e/a", "d/ d/e/ d/e/a=1", "",
    },
    ["undoes the rename of a folder, and a deletion of any kind of name"] = {
      "mkdir d; printf 1 >d/a; ln -s a l; mkfifo p", "mv d e; rm l p", "d/ d/a=1 l->a p|",
      "removed data/e, removed data/e/a, returned data/d, returned data/d/a, returned data/l, returned data/p",
    },
    ["follows a program that deletes its folder, and creates it again"] = {
      "printf 1 >a", "cd ..; rm -r data; mkdir data; printf 2 >data/b; sync data/b; rm -r data", "b=2",
      "returned data, returned data/b",
    },
    ["keeps a file that was synced before it was moved into the folder"] = {
      "", "printf 1 >../a; sync ../a; mv ../a a; sync .", "a=1", "",
    },
    ["keeps a file from elsewhere that is older than the start"] = {
      "printf 1 >../outside/a", "ln ../outside/a a; sync .", "a=1", "",
    },
    ["keeps everything after syncfs"] = {
      "", "printf 1 >a; printf 2 >../b; sync -f .; mv ../b b; sync .; printf 3 >>a", "a=1 b=2", "content data/a 2>1",
    },
    ["keeps each write to a file with O_SYNC or O_DSYNC, but not those to other files"] = {
      "printf 0 >a; printf 0 >c", 'printf 1 | dd of=a oflag=sync 2>&1; printf 2 | dd of="$PWD/b" oflag=dsync 2>&1; '
        .. "printf 3 >c; printf 4 | dd of=/dev/stdout oflag=sync 2>&1", "a=1 b=2 c=0", "content data/c 1>1",
    },
    ["keeps a write with O_SYNC to a file that was opened by the name of a descriptor"] = {
      "printf 0 | tee a b >c", "printf 1 | dd of=/dev/fd/7 oflag=sync 7<a; printf 2 | dd of=/proc/self/fd/7 oflag=sync "
        .. "7<b; printf 3 | dd of=/dev/stdout oflag=sync >c", "a=1 b=2 c=3", "",
    },
    ["keeps a write with RWF_SYNC"] = {
      "printf 0 >a", python 'os.pwritev(os.open("a", os.O_WRONLY), [b"1"], 0, os.RWF_SYNC)', "a=1", "",
    },
    ["keeps a write with O_SYNC to a file that was opened from the descriptor of its folder"] = {
      "mkdir d; printf 0 >d/a",
      python 'os.write(os.open("a", os.O_WRONLY | os.O_SYNC, dir_fd=os.open("d", os.O_RDONLY)), b"1")', "d/ d/a=1", "",
    },
    ["keeps a synced file of O_TMPFILE that gets its name after another sync"] = {
      "", python [[fd, folder = os.open(".", os.O_WRONLY | os.O_TMPFILE), os.open(".", os.O_RDONLY)
os.write(fd, b"1"); os.fsync(fd); os.fsync(folder)
os.link(f"/proc/self/fd/{fd}", "a", dst_dir_fd=folder); os.fsync(folder)]], "a=1", "",
    },
    ["undoes a new target of a symbolic link"] = { "ln -s a l", "ln -sf b l", "l->a", "returned data/l" },
    ["keeps the names after a write with O_SYNC"] = { "", "printf 1 | dd of=a oflag=sync 2>&1; mv a b", "b=1", "" },
    ["does not take a file that is only read with O_SYNC for a synced one"] = {
      "printf 0 >a", "dd if=a iflag=sync 2>&1; printf 1 >a", "a=0", "content data/a 1>1",
    },
  } do
    it(title, function()
      local machine <close> = new_machine(row[1])
      local changes <const> = machine:run_and_cut(row[2])
      assert.same({ row[3], row[4] }, { machine:listing(), changes })
      assert.is_nil(machine.watch:state().problem)
    end)
  end

  it("keeps the inode, the time and the mode of a file, and the links between its names", function()
    local machine <close> = new_machine "echo 1 >a; touch -d 2001-02-03 a; chmod 640 a; ln a b; echo 2 >c; chmod 400 c"
    local facts <const> = "stat -c '%i %h %Y %a' a b; stat -c %a c; cat a c"
    local before <const> = shell(machine.data, facts)
    machine:run_and_cut "echo 3 >>a; rm b; chmod 600 c; echo 4 >c; chmod 400 c"
    assert.equal(before, shell(machine.data, facts))
  end)

  it("creates a file with O_SYNC as the kernel would", function()
    local machine <close> = new_machine()
    machine:run_and_cut [[umask 027; create() { dd of=$1 oflag=sync conv=excl; }
      create a; if create a || create d/b; then exit 1; fi]]
    assert.equal("640\n", shell(machine.data, "stat -c %a *"))
    assert.is_nil(machine.watch:state().problem)
  end)

  it("gives a new file with O_SYNC the flag O_CLOEXEC only on request", function()
    local machine <close> = new_machine()
    machine:run_and_cut(python [[for name, flag in (b"a", os.O_CLOEXEC), (b"b", 0):
  print(os.get_inheritable(libc.open(name, os.O_WRONLY | os.O_CREAT | os.O_SYNC | flag, 0o600)))]])
    assert.equal("False\nTrue\n", machine.output)
  end)

  -- A rename anywhere makes openat2 fail with EAGAIN if it is resolving "..". Each rename spoils at most one attempt.
  it("follows a path with `..` while another process renames files #long", function()
    local machine <close> = new_machine "mkdir d; : >a; : >../outside/0"
    machine:run_and_cut(python [[import time
path = os.getcwd() + "/d/.." * 700 + "/a"
if os.fork() == 0:
    for i in range(300): os.rename("../outside/%d" % i, "../outside/%d" % (i + 1)); time.sleep(0.0005)
    os._exit(0)
while os.waitpid(-1, os.WNOHANG)[0] == 0: os.close(os.open(path, os.O_WRONLY | os.O_SYNC))]])
    assert.is_nil(machine.watch:state().problem)
  end)

  it("does not count deleted files towards its limit #long", function()
    local machine <close> = new_machine()
    machine:run_and_cut "for i in 1 2 3; do head -c 180M /dev/zero >big; sync big; rm big; done; sync ."
    assert.is_nil(machine.watch:state().problem)
  end)

  it("reads only the data of a file with a huge hole", function()
    local machine <close> = new_machine()
    assert.equal("content data/a 107374182402>107374182401",
      machine:run_and_cut "printf 1 >a; truncate -s 100G a; printf 2 >>a; sync a; printf 3 >>a")
    assert.equal("12", shell(machine.data, "head -c 1 a; tail -c 1 a"))
  end)

  it("tells whether a sync has met a file of the folder, even under an earlier name", function()
    for script, expected in pairs {
      ["sync ."] = "false false false", ["echo >../a; sync ../a; echo >b"] = "false true true",
      ["echo >../a; sync ../a; mv ../a a; sync ."] = "true true true",
    } do
      local machine <close> = new_machine()
      machine:run_and_cut(script)
      local state <const> = machine.watch:state()
      assert.equal(expected, ("%s %s %s"):format(state.has_synced_inside, state.has_synced_outside, state.has_files))
    end
  end)
end)

describe("a power cut changes nothing outside the folder", function()
  for title, row in pairs {
    ["a link has replaced a folder"] = { "mkdir d; echo old >d/a; echo old >d/b", "rm -r d; ln -s ../outside d" },
    ["a link has replaced a file"] = { "echo old >a", "rm a; ln -s ../outside/a a" },
    ["a folder has replaced a link"] = { "ln -s ../outside d", "rm d; mkdir d; echo new >d/a" },
    ["a link has replaced the folder itself"] = { "echo old >a; echo old >b", "cd ..; rm -r data; ln -s outside data" },
    ["a file has a hard link there"] = { "echo old >a", "printf 1 >a; rm ../outside/a; ln a ../outside/a" },
    ["a file was moved there"] = { "echo old >a", "printf 1 >a; mv a ../outside/a" },
  } do
    it("if " .. title, function()
      local machine <close> = new_machine("printf 1 >../outside/a; " .. row[1])
      local before <const> = machine:listing()
      machine:run_and_cut(row[2])
      assert.same({ before, "a=1" }, { machine:listing(), machine:listing(machine.dir.path .. "/outside") })
      assert.is_nil(machine.watch:state().problem)
    end)
  end
end)

describe("a slow disk", function()
  local function start_two_syncs(machine)
    machine.watch:set_delay(600000)
    machine:start "printf 1 >a; printf 2 >b; sync a & sync b; wait"
    wait_until(function() return machine.watch:state().syncs_count == 2 end)
  end

  it("holds several syncs at once, and a power cut takes them", function()
    local machine <close> = new_machine()
    start_two_syncs(machine)
    assert.equal("removed data/a, removed data/b", machine:cut_power())
  end)

  it("lets its syncs end when it becomes fast", function()
    local machine <close> = new_machine()
    start_two_syncs(machine)
    machine.watch:set_delay(0)
    machine:finish()
    assert.same({ "", "a=1 b=2" }, { machine:cut_power(), machine:listing() })
  end)

  it("delays a sync at least by its time", function()
    local machine <close> = new_machine()
    machine.watch:set_delay(100)
    machine:start "date +%s%3N; sync .; date +%s%3N"
    machine:finish()
    local began <const>, ended <const> = machine.output:match "^(%d+)\n(%d+)\n$"
    assert.is_true(tonumber(ended) - tonumber(began) >= 100)
  end)

  it("does not let a signal interrupt a sync that waits", function()
    local machine <close> = new_machine()
    machine.watch:set_delay(600000)
    machine:start(python [[signal.signal(signal.SIGUSR1, lambda *_: 0); print(os.getpid(), flush=True)
assert libc.fsync(os.open(".", os.O_RDONLY)) == 0]])
    wait_until(function() return machine.watch:state().syncs_count == 1 and machine.output:find "\n" end)
    assert(uv.kill(tonumber(machine.output), "sigusr1"))
    machine.watch:set_delay(0)
    machine:finish()
  end)
end)

describe("a watched program", function()
  it("has no io_uring, Linux AIO or openat2, and gets the errors of its syncs", function()
    local machine <close> = new_machine()
    machine:start(python [[setup = {"x86_64": 206, "aarch64": 0}[os.uname().machine]
for number in 425, setup, 437: print(libc.syscall(number, 0, 0, 0, 0), ctypes.get_errno(), end=" ")
for fd in 99, 1: print(libc.fsync(fd), ctypes.get_errno(), end=" ")]])
    machine:finish()
    assert.equal("-1 38 -1 38 -1 38 -1 9 -1 22 ", machine.output)
    assert.same({ 0 }, { machine.watch:state().syncs_count, machine.watch:state().problem })
  end)

  it("cannot watch another one, and gets the reason", function()
    local machine <close> = new_machine()
    machine:start(([[echo 'print(require("kvserver.power").can_watch_syncs())' | %s -]])
      :format(texts.shell_word(process.self())))
    machine:finish()
    assert.matches("^false\tanother program already watches the system calls", machine.output)
  end)

  it("gets no torn file back, although another thread has written during each sync #long", function()
    local machine <close> = new_machine()
    machine:run_and_cut(python [[fd, count = os.open("a", os.O_RDWR | os.O_CREAT), 0
def write():
    for i in range(300): os.pwrite(fd, b"%08d" % i * 100000, 0)
os.pwrite(fd, b"-" * 800000, 0); writer = threading.Thread(target=write); writer.start(); os.fsync(fd)
writer.join()]])
    local bytes <const> = machine.dir:read "data/a"
    assert.is_true(bytes == bytes:sub(1, 8):rep(100000))
  end)
end)

describe("a watched program of another user", function()
  it("gets no file with the rights of the watcher", function()
    if uv.getuid() ~= 0 then return pending "only root can become another user" end
    local machine <close> = new_machine "chmod 755 .. ."
    machine:run_and_cut(python [[os.setuid(65534); assert libc.open(b"a", os.O_WRONLY | os.O_CREAT | os.O_SYNC) < 0]])
    assert.equal("", machine:listing())
    assert.matches("another user", machine.watch:state().problem)
  end)
end)

describe("an image that has lost track leaves the folder alone, and names the reason", function()
  for reason, script in pairs {
    ["a path in its folder: File name too long"] = python [[for _ in range(17): os.mkdir("d" * 250); os.chdir("d" * 250)
os.fsync(os.open(".", os.O_RDONLY))
for _ in range(17): os.chdir(".."); os.rmdir("d" * 250)]],
    ["it has more than 512 MiB of data #long"] = "head -c 513M /dev/zero >big; sync big; rm big",
    ["it has more than 10000 files #long"] = "mkdir d; seq -f d/%g 10000 | xargs mkdir; sync d; rm -r d",
  } do
    it(reason, function()
      local machine <close> = new_machine()
      assert.same({ "", "a=1" }, { machine:run_and_cut(script .. "; printf 1 >a"), machine:listing() })
      assert.equal(reason:gsub(" #long", ""), machine.watch:state().problem)
    end)
  end
end)
