-- Tests that `kvserver --test` finds a lock without fencing if one command starts both contenders. Their leases are
-- long, so a busy machine ends none of them, and only a skipped pause ends in time.
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local process = require "kvserver.process"
local texts = require "kvserver.base.texts"

local TIMEOUT_MS <const> = 600000
local CHECK <const> = '[ "$(curl -s "$KVSERVER_URL/kv/n?raw")" = $(wc -l <$TMPDIR/added) ]'
local WRITES <const> = {
  native = { "PUT:/kv/n", "POST:/txn" }, consul = { "PUT:/v1/kv/n", "PUT:/v1/txn" },
  json = { "POST:/v3/kv/put", "POST:/v3/kv/txn?key=n" }, grpc = { "POST:/etcdserverpb.KV/Put", "POST:key=n" },
  service = { "POST:/v3/kv/put", "POST:/v3/kv/txn?key=n" },
}
local LOST <const> = "left only after the holder of the lock had been paused until its lease had ended, and overwrote "
  .. "what the next holder had written; then check exited with 1"

local function contenders(api, mode, form)
  local run <const> = ("%s --script spec/support/contenders.lua %s %s 30")
    :format(texts.shell_word(process.self()), api, mode)
  if form == "one" then return run end
  return form == "threads" and run .. " a b" or ("%s a & %s b; wait"):format(run, run)
end

-- Returns the output of a run that must end with this code.
local function test(code, script, ...)
  local dir <close> = directory.new()
  local args <const> = { process.self(), "--test", "--report", dir.path, "--timeout", "5m", "--check", CHECK, ... }
  local done <const> = process.run {
    args = table.move({ "--", "sh", "-c", script }, 1, 4, #args + 1, args), timeout_ms = TIMEOUT_MS,
  }
  assert.equal(code, done.code, done.stdout .. done.stderr)
  return done.stdout
end

for _, api in ipairs { "native", "consul", "json", "grpc", "service" } do
  describe("a lock in the API " .. api .. effort.long_if(api ~= "native"), function()
    it("loses an update of two processes in the first run of the search #long", function()
      local output <const> = test(1, contenders(api, "unfenced", "processes"), "--jobs", "1", "--for", "10m")
      assert.matches(LOST, output, 1, true)
      assert.matches(("--fault pause:1:%s "):format(WRITES[api][1]), output, 1, true)
      assert.matches("\ntried 1 of", output)
    end)

    it("loses an update of two threads", function()
      assert.matches(LOST, test(1, contenders(api, "unfenced", "threads"), "--fault", "pause:1:" .. WRITES[api][1]), 1,
        true)
    end)

    it("gives no alarm with fencing #long", function()
      assert.matches("the holder of the lock had been paused",
        test(0, contenders(api, "fenced", "threads"), "--fault", "pause:1:" .. WRITES[api][2]))
    end)
  end)
end

describe("a pause before an update without fencing", function()
  it("says after its PASS that it has lost an update which the check has missed #long", function()
    for mode, is_said in pairs { unfenced = true, fenced = false } do
      local output <const> = test(0, contenders("native", mode, "threads")
        .. ' && curl -s "$KVSERVER_URL/kv/n?raw" | xargs seq >$TMPDIR/added',
        "--fault", "pause:1:" .. WRITES.native[is_said and 1 or 2])
      assert.equal(is_said, output:find "\nPASS: [^\n]*\n  a write without fencing overwrote" ~= nil, output)
    end
  end)

  it("waits for a contender that is still starting #long", function()
    local run <const> = contenders("json", "unfenced", "one")
    assert.matches("and overwrote what the next holder had written", test(1,
      ("printf x >$TMPDIR/ready; %s a & sleep 3; %s b; wait"):format(run, run), "--fault", "pause:1:POST:/v3/kv/put"))
  end)
end)
