-- Damages each file of a data directory in each way, while the node runs or not (recovery.md, "Damage").
local datadir = require "kvserver.datadir"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local http = require "spec.support.http"
local inspect = require "kvserver.tools.inspect.directory"
local json = require "kvserver.json"
local own_address = require "spec.support.own_address"
local server = require "kvserver.server"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local KEYS <const> = 18
local REPAIR_MS <const> = 3500 -- a check of the files, and up to two snapshots

local function options_of(path)
  return { data = path, segment_bytes = 4096, snapshot_threshold = 0, listen = own_address.ANY_PORT }
end

local function shell(text, ...)
  assert(os.execute(text:format(...)))
end

local function write(node, first, last)
  for i = first, last do node:put("k" .. i, ("v"):rep(800)) end
end

local function take_snapshot(node)
  local index <const> = node.server:status().last_applied
  assert.is_true(node:ask("POST /snapshot").status < 300)
  wait_until(function() return node.server:status().snapshot_index >= index end)
end

-- Returns a running node with the directory "data". It has a snapshot, and several segments after it. "older" is a
-- copy of the directory from before the last writes, with the FORMAT of an earlier start.
local function filled(dir)
  local options <const> = options_of(dir.path .. "/data")
  do
    local node <close> = http.node(options)
    write(node, 1, 2)
    take_snapshot(node)
  end
  local first_format <const> = dir:read "data/FORMAT"
  local node <const> = http.node(options)
  write(node, 3, KEYS - 2)
  task.sleep(1) -- the virtual clock waits for the work in the background
  shell("cp -r '%s/data' '%s/older'", dir.path, dir.path)
  dir:write("older/FORMAT", first_format)
  write(node, KEYS - 1, KEYS)
  task.sleep(1)
  return node
end

-- Returns the files and folders of a data directory, by their roles.
local function parts_of(dir)
  local segments, spare = {}, nil
  for _, name in ipairs(dir:names "data/wal") do
    if name:find "^spare" then spare = "wal/" .. name else segments[#segments + 1] = "wal/" .. name end
  end
  assert(#segments >= 4 and spare)
  return {
    FORMAT = "FORMAT", ["FORMAT.tmp"] = "FORMAT.tmp", LOCK = "LOCK", LOG_END = "LOG_END", spare = spare,
    oldest = segments[1], middle = segments[#segments - 1], newest = segments[#segments],
    snapshot = "snap/" .. dir:names("data/snap")[1], wal = "wal", snap = "snap",
  }
end

local function used_bytes(text)
  return #(text:match "^.*[^\0 \n]" or "")
end

-- Each function returns the damaged content of a file; false: the file is removed.
local WAYS <const> = {
  emptied = function() return "" end,
  cut = function(text) return text:sub(1, used_bytes(text) * 3 // 4) end,
  zeroed = function(text) return text:sub(1, used_bytes(text) // 2) .. ("\0"):rep(#text - used_bytes(text) // 2) end,
  flipped = function(text)
    local at <const> = math.max(1, text:find '"number":"' and text:find '"number":"' + 12 or used_bytes(text) - 2)
    return text:sub(1, at - 1) .. string.char(text:byte(at) ~ 1) .. text:sub(at + 1)
  end,
  extended = function(text) return text .. ("x"):rep(1000) end,
  removed = function() return false end,
  older = function(_, older) return older end,
}

local function damage(dir, folder, name, way)
  local path <const> = ("%s/%s/%s"):format(dir.path, folder, name)
  local is_folder <const> = name == "wal" or name == "snap"
  local older <close> = io.open(("%s/older/%s"):format(dir.path, name), "rb")
  local text <const> = not is_folder and WAYS[way](dir:read(folder .. "/" .. name), older and older:read "a")
  if text then return dir:write(folder .. "/" .. name, text) end
  shell("rm -r '%s'", path)
  if is_folder and way == "older" then shell("cp -r '%s/older/%s' '%s'", dir.path, name, path) end
end

local function each_damage(parts, f)
  for role, name in pairs(parts) do
    for way in pairs((role == "wal" or role == "snap") and { removed = true, older = true } or WAYS) do
      f(role, name, way)
    end
  end
end

-- Returns the number of keys and of starts of a node that starts from the directory; nil if it refuses the directory.
local function start(path)
  local node <close>, why = server.start(options_of(path))
  if not node then
    assert.matches("[Mm]ove the [%a ]*directory away", why)
    return nil
  end
  wait_until(function() return not node:status().not_ready end)
  return node:stats().keys, json.decode(directory.read_file(path .. "/FORMAT")).starts
end

virtual_time.use()

describe("a stopped node with a damaged file", function()
  local HARMLESS <const> = { ["FORMAT.tmp"] = true, LOCK = true, LOG_END = true, spare = true }

  for _, ending in ipairs { "kill", "clean stop" } do
    it(("has all keys or refuses to start after a %s, and --inspect and --restore agree"):format(ending)
      .. effort.long_if(ending ~= "kill"), function()
      local dir <close> = directory.new()
      do
        local node <close> = filled(dir)
        if ending == "clean stop" then node.server:stop() end
      end
      each_damage(parts_of(dir), function(role, name, way)
        local copy <const>, where <const> = dir.path .. "/copy", role .. " " .. way
        shell("cd '%s' && rm -rf copy restored && cp -r data copy", dir.path)
        damage(dir, "copy", name, way)
        local report <const> = inspect.look(copy)
        local restored <const> = datadir.restore({ data = dir.path .. "/restored" }, copy)
        local keys <const>, starts <const> = start(copy)
        assert.equal(report.ok, keys ~= nil, where)
        assert.equal(keys or role == "FORMAT" and KEYS or nil, restored and restored.keys, where)
        if keys or HARMLESS[role] then assert.same({ KEYS, 3 }, { keys, starts }, where) end
        if keys then assert.is_true(inspect.look(copy).ok, where) end
      end)
    end)
  end

  it("refuses to start without its log, even if LOG_END is gone too", function()
    local dir <close> = directory.new()
    do
      local node <close> = http.node(options_of(dir.path))
      write(node, 1, 1)
    end
    shell("cd '%s' && rm -r wal LOG_END", dir.path)
    assert.is_false(inspect.look(dir.path).ok)
    assert.is_nil(start(dir.path))
  end)

  it("ignores damage to a snapshot that a newer one has replaced, as --inspect does", function()
    local dir <close> = directory.new()
    filled(dir):__close()
    dir:write("data/snap/0000000000000001-0000000000000001.snap", "damaged")
    assert.is_true(inspect.look(dir.path .. "/data").ok)
    assert.equal(KEYS, (start(dir.path .. "/data")))
  end)
end)

describe("a running node", function()
  local NOTICED <const> = {
    newest = { "removed", "cut", "zeroed", "older" }, middle = { "removed", "emptied" }, wal = { "removed", "older" },
    snapshot = { "removed", "cut" }, snap = { "removed" }, spare = { "removed", "emptied" }, LOG_END = { "removed" },
    FORMAT = { "removed", "cut" },
  }
  for role, ways in pairs(NOTICED) do
    for _, way in ipairs(ways) do
      for _, more in ipairs { 0, 8 } do
        it(("repairs its directory (%s, %s), with %d more writes"):format(role, way, more)
          .. effort.long_if(more == 0 or way ~= ways[1]), function()
          local dir <close> = directory.new()
          do
            local node <close> = filled(dir)
            task.sleep(1500)
            damage(dir, "data", parts_of(dir)[role], way)
            write(node, KEYS + 1, KEYS + more)
            task.sleep(REPAIR_MS)
            assert.equal(200, node:ask("GET /readyz").status)
          end
          assert.is_truthy(dir:read "data/LOG_END")
          assert.equal(KEYS + more, (start(dir.path .. "/data")))
        end)
      end
    end
  end

  it("remains the same member after all its files were removed", function()
    local dir <close> = directory.new()
    do
      local _ <close> = filled(dir)
      local format <const> = dir:read "data/FORMAT"
      shell("rm -r '%s'/data/*", dir.path)
      task.sleep(REPAIR_MS)
      assert.equal(format, dir:read "data/FORMAT")
    end
    assert.same({ KEYS, 3 }, { start(dir.path .. "/data") })
  end)

  it("keeps a second process out of its directory after LOCK was removed", function()
    local dir <close> = directory.new()
    local _ <close> = http.node(options_of(dir.path))
    assert(os.remove(dir.path .. "/LOCK"))
    assert.matches("in use by another process", (select(2, server.start(options_of(dir.path)))))
  end)
end)
