--- Reads the LDoc comments of Lua files, and formats them as Markdown, for the pages that `make reference` generates.
--
--     for _, comment in ipairs(doc_comments.read "lua/kvserver/task.lua") do
--       print(comment.code, doc_comments.tags(comment.lines)[1].text)
--     end
local M = {}

local WIDTH <const> = 120

--- Returns the comments of a file that begin with three hyphens in the first column.
-- @tparam string path
-- @treturn table a list of tables with `lines` (without the hyphens) and `code` (the line after the comment)
function M.read(path)
  local list <const>, lines = {}, nil
  for line in io.lines(path) do
    if line:find "^%-%-%- " then lines = {} end
    if lines and line:find "^%-%-" then
      lines[#lines + 1] = line:gsub("^%-%-%-? ?", "")
    elseif lines then
      list[#list + 1], lines = { lines = lines, code = line }, nil
    end
  end
  return list
end

--- Splits a comment at its tags.
-- @tparam {string,...} lines
-- @treturn table a list of tables with `tag`, `lines` and `text` (the lines, joined). The first item has no tag: it is
-- the text before the first tag
function M.tags(lines)
  local list <const> = { { lines = {} } }
  for _, line in ipairs(lines) do
    local tag <const>, rest <const> = line:match "^@(%l+)(.*)"
    if tag then list[#list + 1] = { tag = tag, lines = {} } end
    table.insert(list[#list].lines, rest or line)
  end
  for _, item in ipairs(list) do item.text = table.concat(item.lines, " "):gsub("%s+", " "):match "^ ?(.-) ?$" end
  return list
end

--- Formats a tag: "@tparam[opt] table options among (...)" becomes "`options`: among (...)".
-- @tparam string tag "tparam", "param", "treturn" or "return"
-- @tparam string text the text after the tag
-- @treturn ?string nil for a parameter without a description
function M.tag_text(tag, text)
  text = text:gsub("^%[[^%]]*%]", ""):gsub("^ ", "")
  if tag == "treturn" then return (text:gsub("^(%S+)%s*", "%1: ", 1):gsub(": $", "")) end
  if tag == "return" then return text end
  if tag == "tparam" then text = text:gsub("^%S+%s+", "", 1) end
  local name <const>, meaning <const> = text:match "^(%S+)%s*(.*)$"
  return meaning ~= "" and ("`%s`: %s"):format(name, meaning) or nil
end

--- Formats a result for a page of the manual, which names only the type of a table or of a value that can be nil.
-- @tparam string text the result of `tag_text`, such as "string: the secret"
-- @treturn ?string such as "returns the secret"; nil if the text is only a type
function M.result_text(text)
  if not text:find " " then return nil end
  local kind <const>, meaning <const> = text:match "^(%S+): (.*)"
  if not kind or kind == "table" then return "returns " .. text end
  if kind:find "^%?" then return ("returns %s or nil: %s"):format(kind:sub(2), meaning) end
  return "returns " .. meaning
end

--- Breaks a text into lines.
-- @tparam string text
-- @tparam string indent the beginning of all lines but the first
-- @tparam string first the beginning of the first line
-- @treturn string lines, each with a newline
function M.wrapped(text, indent, first)
  local lines <const>, line = {}, first
  for word in text:gmatch "%S+" do
    if #line + #word + 1 > WIDTH and line:find "%S" then
      lines[#lines + 1] = line
      line = indent .. word
    else
      line = line:find "[^%s-]" and line .. " " .. word or line .. word
    end
  end
  lines[#lines + 1] = line
  return table.concat(lines, "\n") .. "\n"
end

return M
