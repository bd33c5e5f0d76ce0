--- Generates the reference of the scenario language in src/manual/scenarios.md from the doc comments of the verbs.
--
--     local reference = require "spec.scenario.reference"
--     for _, verb in ipairs(reference.verbs()) do print(verb.text, verb.comment) end
--     file:write(reference.fill_in(readme))
--
-- A verb is a function whose comment has a `@verb` line. This line shows how to call the function. `make reference`
-- updates the document.
local doc_comments = require "spec.support.doc_comments"

local wrapped <const> = doc_comments.wrapped

local M = {}

local BEGIN <const> = "<!-- `make reference` generates the list of verbs from the comments in lua/. -->\n"
local END <const> = "<!-- The generated list of verbs ends here. -->\n"

-- The files that contain verbs, in the order of the reference.
local FILES <const> = {
  "scenario.lua", "scenario/verbs/cluster.lua", "scenario/verbs/node.lua", "scenario/verbs/net.lua",
  "scenario/verbs/client.lua", "scenario/program.lua", "scenario/verbs/fault.lua", "scenario/verbs/load.lua",
  "scenario/verbs/nemesis.lua", "check.lua", "observer.lua",
}

-- GROUPS lists the sections of the reference in order. RULES has name patterns for each section. A verb belongs to the
-- section of the first pattern that matches the verb's name.
local GROUPS <const> = {
  "Scenario", "Cluster", "Node", "Wait", "Network", "Disk", "Clock", "Client", "Program",
  "Faults of requests", "Load", "Nemesis", "Checks", "Properties",
}
local RULES <const> = {
  { "Program", "^program:", "^c:program", "^c:endpoints" }, { "Faults of requests", "^fault:", "^c:fault" },
  { "Wait", "^%l+:wait_", "^kv%.eventually", "^kv%.sleep", "^kv%.now" },
  { "Properties", "^kv%.always", "^kv%.never", "^kv%.sometimes", "^observer%." },
  { "Scenario", "^kv%." }, { "Network", "^c%.net:" }, { "Disk", "^n%.disk:" }, { "Clock", "^n%.clock:" },
  { "Client", "^client:", "^c:client" }, { "Load", "^load:", "^c:load" },
  { "Nemesis", "^nemesis:", "^c:nemesis", "^c:calm" }, { "Checks", "^check%." }, { "Node", "^n:" },
  { "Cluster", "^c:" },
}

local function group_of(text)
  for _, rule in ipairs(RULES) do
    for i = 2, #rule do
      if text:find(rule[i]) then return rule[1] end
    end
  end
  error("no section for the verb " .. text)
end

-- ---- comments ----

-- Maps an LDoc tag to the field of the verb's table that collects the texts of this tag.
local LISTS <const> = { tparam = "given", param = "given", treturn = "returns", ["return"] = "returns" }

local function verb_of(lines, code, file)
  local tags <const> = doc_comments.tags(lines)
  local verb = { comment = tags[1].text, given = {}, returns = {}, file = file }
  for i = 2, #tags do
    local list <const> = verb[LISTS[tags[i].tag]]
    if tags[i].tag == "verb" then verb.text = tags[i].text end
    if list then list[#list + 1] = doc_comments.tag_text(tags[i].tag, tags[i].text) end
  end
  if not verb.text then return nil end
  verb.name = verb.text:match("^[%l.]+[.:]([%l_]+)")
  verb.owner = verb.text:match("^(.*)[.:]" .. verb.name)
  verb.code_name = code:match("^function %w+[.:]([%w_]+)") or code:match("^M%.([%w_]+) =")
  verb.group = group_of(verb.text)
  return verb
end

--- Returns all verbs.
-- @treturn table a list of tables with `text`, `comment`, `given`, `returns`, `group`, `file`, `owner` (such as
-- "c.net"), `name` (such as "heal") and `code_name` (the name of the function in the code)
function M.verbs()
  local list = {}
  for _, file in ipairs(FILES) do
    local path <const> = "lua/kvserver/" .. file
    for _, one in ipairs(doc_comments.read(path)) do list[#list + 1] = verb_of(one.lines, one.code, path) end
  end
  return list
end

-- ---- the text ----

local function shown(verb)
  local parts = { wrapped(("`%s`: %s"):format(verb.text, verb.comment), "  ", "- ") }
  for _, text in ipairs(verb.given) do parts[#parts + 1] = wrapped(text, "    ", "  - ") end
  for _, text in ipairs(verb.returns) do parts[#parts + 1] = wrapped("returns " .. text, "    ", "  - ") end
  return table.concat(parts)
end

--- Returns the generated section, with the marks around it.
function M.text()
  local by_group = {}
  for _, verb in ipairs(M.verbs()) do
    by_group[verb.group] = by_group[verb.group] or {}
    table.insert(by_group[verb.group], shown(verb))
  end
  local parts = { BEGIN }
  for _, group in ipairs(GROUPS) do
    parts[#parts + 1] = ("\n### %s\n\n%s"):format(group, table.concat(by_group[group]))
  end
  parts[#parts + 1] = "\n" .. END
  return table.concat(parts)
end

--- Replaces the section between the marks of a document with the generated section. Returns the new document.
function M.fill_in(document)
  local first, last = document:find(BEGIN, 1, true), select(2, document:find(END, 1, true))
  if not first or not last then error("src/manual/scenarios.md: the marks of the reference are missing", 0) end
  return document:sub(1, first - 1) .. M.text() .. document:sub(last + 1)
end

return M
