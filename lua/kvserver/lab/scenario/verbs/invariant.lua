--- Checks a condition in every committed state of the keys with a prefix.
--
--     c:invariant("money is conserved", "account/", function(keys)
--       return keys["account/a"] + keys["account/b"] == 100
--     end)
--
-- An invariant is a condition of the run (kvserver.scenario.run.execution), like that of kv.always. It has a copy of
-- the keys. Each time the run checks it, it applies the changes that a feed (kvserver.scenario.history.feed) has
-- collected, one write after the other, and calls the user's function after each.
local assertions = require "kvserver.scenario.run.assertions"
local authors = require "kvserver.scenario.history.authors"
local common = require "kvserver.admin.commands.common"
local conditions = require "kvserver.scenario.run.conditions"
local failure = require "kvserver.world.failure"
local feeds = require "kvserver.scenario.history.feed"
local mistake = require "kvserver.base.mistake"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

-- The sandbox has slower versions of these functions.
local next <const>, rawget <const>, setmetatable <const> = next, rawget, setmetatable

local IPAIRS_STEP <const> = ipairs {}
local SHOWN_MAX <const> = 20
local KEY_BYTES_MAX <const> = 100
local NO_KEY <const> = "%s: no key has had the prefix %s; if that is intended, pass { may_be_empty = true }"

local Invariant = {}
Invariant.__index = Invariant

-- ---- the message of a failure ----

local function key_text(key)
  return texts.terminal(texts.short(spelling.to_word(key), KEY_BYTES_MAX, KEY_BYTES_MAX - 3))
end

local function change_text(change)
  return common.change_text {
    op = change.op, key = key_text(change.key), reason = change.reason,
    value = change.value and values.quote(change.value), previous = change.was and { value = values.quote(change.was) },
  }
end

local function write_text(event)
  if not event.changes then return "the keys as they were read" end
  local parts <const> = {}
  for i = 1, math.min(#event.changes, SHOWN_MAX) do parts[i] = change_text(event.changes[i]) end
  if #event.changes > SHOWN_MAX then parts[#parts + 1] = ("and %d more"):format(#event.changes - SHOWN_MAX) end
  return table.concat(parts, ", ")
end

-- Names the worker that has made a write, or each one that may have.
local function author_text(cluster, event)
  if not event.changes then return "" end
  local names <const>, has_worker = {}, false
  local ops <const>, is_certain <const> = authors.of(cluster.history, event)
  for _, op in ipairs(ops) do
    names[op.sent_by or op.client], has_worker = true, has_worker or op.sent_by
  end
  if not has_worker then return "" end
  local list <const> = texts.terminal(table.concat(values.sorted_keys(names), " or "))
  return (is_certain and ", by " or ", probably by ") .. list
end

-- Lists some keys in byte order. If there are too many, those of the write take precedence.
local function state_text(keys, event)
  local all <const>, shown <const>, count = values.sorted_keys(keys), {}, 0
  local function show(key)
    if count < SHOWN_MAX and keys[key] and not shown[key] then shown[key], count = true, count + 1 end
  end
  for _, change in ipairs(event.changes or {}) do show(change.key) end
  for _, key in ipairs(all) do show(key) end
  local parts <const> = {}
  for i, key in ipairs(values.sorted_keys(shown)) do parts[i] = key_text(key) .. " = " .. values.quote(keys[key]) end
  if #all > count then parts[#parts + 1] = ("and %d more"):format(#all - count) end
  return parts[1] and table.concat(parts, ", ") or "none"
end

-- ---- checking ----

-- Returns a metatable for the argument of the user's function f. It changes no result, but sets `misuse` if f overlooks
-- keys. Other functions may treat the argument as a list, because general table helpers try both forms.
local function misuse_detector(self, f)
  local function note_list_access(keys)
    local caller = debug.getinfo(3, "f").func
    if caller == IPAIRS_STEP then caller = debug.getinfo(4, "f").func end
    if caller ~= f or rawlen(keys) > 0 or next(keys) == nil then return end
    self.misuse = "its argument maps keys to values, so `#` and ipairs find nothing; use pairs"
  end
  local detector <const> = {}
  function detector.__len(keys)
    note_list_access(keys)
    return rawlen(keys)
  end
  function detector.__index(keys, name)
    if math.type(name) then note_list_access(keys) end
    if type(name) ~= "string" or name:sub(1, #self.prefix) == self.prefix then return nil end
    if name == "n" and debug.getinfo(2, "f").func ~= f then return nil end -- a helper looks for table.pack's length
    for _, key in ipairs { self.prefix .. name, self.prefix .. "/" .. name } do
      if rawget(keys, key) then
        self.misuse = ("it reads %s without the prefix; use %s"):format(values.quote(name), values.quote(key))
      end
    end
  end
  return detector
end

local function apply(self, event)
  if event.entries then self.keys = {} end
  for _, change in ipairs(event.entries or event.changes) do
    change.was, self.keys[change.key] = self.keys[change.key], change.value
  end
  self.unchecked, self.has_seen_key = event, self.has_seen_key or next(self.keys) ~= nil
end

function Invariant:__close()
  self.turn[1] = true
end

--- Checks the states that the feed has collected so far. The user's function can wait, so a second caller waits for
-- the first one; otherwise the run could end before the verdict on a state.
-- @treturn ?table the error with which the run fails
function Invariant:check()
  if not self.unchecked and self.feed:count() == 0 then return nil end
  while not table.remove(self.turn) do self.world:sleep(self.world.poll_ms) end
  local _ <close> = self
  for _ = 1, self.feed:count() + (self.unchecked and 1 or 0) do
    if not self.unchecked then apply(self, self.feed:take()) end
    local why <const>, event <const> = conditions.check(self.condition), self.unchecked
    self.unchecked, self.count = nil, self.count + 1
    if why then
      why.failed = ("%s\nlog index %d: %s%s\nkeys: %s"):format(why.failed, event.index, write_text(event),
        author_text(self.cluster, event), state_text(self.keys, event))
      why.kind = "proven"
      if self.misuse then why.failed = ("%s\n%s: %s"):format(why.failed, self.name, self.misuse) end
      return why
    end
  end
end

local function conclude(self)
  local why = self.misuse or self.feed:gap()
  self.feed:close()
  self.cluster.log("%s: checked states: %d", self.name, self.count)
  why = why and ("%s: %s"):format(self.name, why) or conditions.doubt(self.condition)
  if why or self.may_be_empty then return why end
  return self.cluster.run:note_prefix(NO_KEY:format(self.name, values.quote(self.prefix)), not self.has_seen_key)
end

--- Declares a condition on the keys with a prefix. It is checked now, and after every committed write or expiry that
-- changes one of them, until the scenario ends. A transaction or batch is one change. It needs a leader at the end, or
-- at a final c:stop.
-- @verb c:invariant(name, prefix, f, {may_be_empty=})
-- @tparam table cluster
-- @tparam string name
-- @tparam string prefix
-- @tparam function f gets a new table from each key to its value, a string. It returns or asserts, as in kv.always
-- @tparam[opt] table options
-- @tparam boolean options.may_be_empty true: the scenario can pass although no key has had the prefix in any seed
function M.start(cluster, name, prefix, f, options)
  cluster:need "kvserver"
  if not cluster.run or cluster.is_gone then mistake.raise "c:invariant: the cluster has ended" end
  assertions.note()
  local self <const> = setmetatable({
    cluster = cluster, world = cluster.world, name = name, prefix = prefix, count = 0,
    condition = conditions.new("always", name, f), may_be_empty = options and options.may_be_empty,
    turn = { true }, -- empty while a task checks states
    unchecked = nil, -- the event that `keys` includes, while the user's function has not returned for it
  }, Invariant)
  local detector <const> = misuse_detector(self, f)
  function self.condition.f()
    local copy <const> = {}
    for key, value in next, self.keys do copy[key] = value end
    return f(setmetatable(copy, detector))
  end
  self.feed = feeds.open(cluster, prefix)
  cluster:add_doubt(function() return conclude(self) end)
  cluster.run:add_condition(self) -- before the first wait, during which the scenario can end
  local refusal <const> = self.feed:await_listing()
  if refusal then
    self.feed:close()
    mistake.raise("c:invariant: " .. refusal)
  end
  local why <const> = self:check()
  if why then failure.raise(why) end
end

return M
