--- Parses the output of GET /metrics: the Prometheus text format, version 0.0.4. Returns the samples and a list of
-- format errors.
--
--     local metrics = require "spec.support.metrics"
--     local page = metrics.read(response.body)
--     assert.same({}, page.faults)
--     assert.equal(1, page:value('kvserver_node_info{id="n1"}'))
local M = {}

local NAME <const> = "^[%a_:][%w_:]*"
local LABEL <const> = '^([%a_][%w_]*)="(.-[^\\])"'
local EMPTY_LABEL <const> = '^([%a_][%w_]*)=""'

local Page = {}
Page.__index = Page

function Page:fault(format, ...)
  self.faults[#self.faults + 1] = format:format(...)
end

--- Returns the value of a sample.
-- @tparam string sample name and labels, as written on the page
function Page:value(sample)
  return self.samples[sample]
end

-- Label values are escaped, and can contain `}` and `,`.
local function read_labels(text)
  local labels, rest = {}, text
  while rest ~= "" do
    local name, value = rest:match(EMPTY_LABEL), ""
    if not name then name, value = rest:match(LABEL) end
    if not name or labels[name] then return nil end
    labels[name] = value
    rest = rest:sub(#name + #value + 4)
    if rest ~= "" and rest:sub(1, 1) ~= "," then return nil end
    rest = rest:sub(2)
  end
  return labels
end

local function read_comment(self, line)
  local kind, name, rest = line:match("^# (%u+) (%S+) (.+)$")
  if kind == "HELP" then
    if self.helps[name] then self:fault("the family has two HELP lines: %s", line) end
    self.helps[name] = rest
  elseif kind == "TYPE" then
    if not self.helps[name] then self:fault("the family has no HELP line: %s", line) end
    if self.types[name] then self:fault("the family has two TYPE lines: %s", line) end
    self.types[name] = rest
    self.family = name
  else
    self:fault("expected HELP or TYPE in the comment: %s", line)
  end
end

-- Returns whether a sample with this name belongs to the family of the latest TYPE line.
local function belongs(self, name)
  if not self.family then return false end
  if self.types[self.family] ~= "histogram" then return name == self.family end
  local suffix = name:sub(1, #self.family) == self.family and name:sub(#self.family + 1)
  return suffix == "_bucket" or suffix == "_sum" or suffix == "_count"
end

-- Returns a string that identifies a histogram in its family. The string consists of all labels except `le`.
local function series_of(labels)
  local list = {}
  for name, value in pairs(labels) do
    if name ~= "le" then list[#list + 1] = name .. "=" .. value end
  end
  table.sort(list)
  return table.concat(list, ",")
end

local function read_bucket(self, labels, value, line)
  local key = self.family .. "{" .. series_of(labels) .. "}"
  local series = self.histograms[key] or { bound = -1, count = 0 }
  self.histograms[key] = series
  local bound = labels.le == "+Inf" and math.huge or tonumber(labels.le)
  if not bound or bound <= series.bound then self:fault("the bounds of the buckets do not increase: %s", line) end
  if value < series.count then self:fault("a bucket has a lower count than the previous one: %s", line) end
  series.bound, series.count = bound or series.bound, value
end

local function read_sample(self, line)
  local name = line:match(NAME)
  local label_text, number = line:match("^[^{ ]+{(.*)} (%S+)$")
  if not label_text then label_text, number = "", line:match("^[^{ ]+ (%S+)$") end
  local value, labels = tonumber(number), read_labels(label_text)
  if not name or not value or not labels then return self:fault("expected a sample: %s", line) end
  local sample = line:match("^(.*) ")
  if not belongs(self, name) then self:fault("the sample does not belong to the family %s: %s", self.family, line) end
  if self.samples[sample] then self:fault("two samples have the same labels: %s", line) end
  self.samples[sample] = value
  self.family_of[sample] = self.family
  if name:match("_bucket$") then read_bucket(self, labels, value, line) end
  if name:match("_count$") and self.types[self.family] == "histogram" then
    local series = self.histograms[self.family .. "{" .. series_of(labels) .. "}"]
    local whole = series and series.bound == math.huge and series.count == value
    if not whole then self:fault("the sample _count differs from the bucket +Inf: %s", line) end
  end
end

--- Parses a page.
-- @return the page, with the fields `faults` (a list of format errors), `types` and `helps` (indexed by family), and
-- `samples` (indexed by name and labels)
function M.read(text)
  local self = setmetatable({
    faults = {}, types = {}, helps = {}, samples = {}, family_of = {}, histograms = {},
  }, Page)
  if text:sub(-1) ~= "\n" then self:fault "the last line has no newline" end
  for line in text:gmatch("([^\n]*)\n") do
    if line:sub(1, 1) == "#" then
      read_comment(self, line)
    else
      read_sample(self, line)
    end
  end
  return self
end

--- Lists the counters and histogram samples that are lower or missing on a later page.
function Page:fallen(later)
  local list = {}
  for sample, value in pairs(self.samples) do
    local now = later.samples[sample]
    local rises = self.types[self.family_of[sample]] ~= "gauge"
    if rises and (not now or now < value) then
      list[#list + 1] = ("%s: %s, then %s"):format(sample, value, now)
    end
  end
  return list
end

return M
