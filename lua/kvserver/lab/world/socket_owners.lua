--- Finds the processes that own sockets, through /proc. A *program* is any table whose field `processes` is a
-- kvserver.world.processes.
--
--     local found = socket_owners.find(programs, tcp)   --> { program = ..., pid = 4711 }
local files = require "kvserver.base.files"
local program = require "kvserver.program"
local uv = require "luv"

local M = {}

local TABLES <const> = { "/proc/net/tcp", "/proc/net/tcp6" }
local ANY_ADDRESS <const> = "00000000:0000"
local READ_BYTES <const> = 65536
local LISTING_MS <const> = 1000 -- too short for the kernel to use a pid twice
local listings <const> = setmetatable({}, { __mode = "k" }) -- program -> at_ms, pids (its own), and names (of all)
local RECENT_FDS_MAX <const>, FREE_FDS_MAX <const> = 64, 8
local memories <const> = setmetatable({}, { __mode = "k" }) -- the first program of a list -> scan and recent_fds

--- Reads a file in the folder /proc/PID.
-- @tparam integer pid
-- @tparam string name
-- @treturn string "" if the process has ended
function M.read(pid, name)
  local file <close> = io.open(("/proc/%d/%s"):format(pid, name))
  return file and file:read "a" or ""
end

-- Returns the number by which /proc knows the other end of a connection.
local function inode_of_peer(tcp)
  local known <const> = program.peer_inode(tcp:fileno() or -1)
  if known then return known ~= 0 and tostring(known) or nil end
  -- This search takes many milliseconds on a busy machine.
  local peer <const>, own <const> = tcp:getpeername(), tcp:getsockname()
  if not peer or not own then return nil end
  local port <const> = (":%04X "):format(peer.port)
  local pattern <const> = ("^ *%%d+: %%x+%s%%x+:%04X"):format(port, own.port) .. (" +%S+"):rep(6) .. " +(%d+)"
  for _, path in ipairs(TABLES) do
    local file <close> = io.open(path)
    for line in file and file:lines() or function() end do
      local inode <const> = line:find(port, 1, true) and line:match(pattern)
      if inode and inode ~= "0" then return inode end
    end
  end
  return nil
end

--- Returns the ancestors of a process below the keeper of its program.
-- @tparam integer pid
-- @tparam integer keeper
-- @treturn {integer,...} the parent first
-- @treturn ?boolean whether the keeper is an ancestor; nil if one of the processes has just ended
function M.ancestors(pid, keeper)
  local list <const> = {}
  while true do
    pid = tonumber(M.read(pid, "stat"):match ".*%) %a (%d+)")
    if not pid or pid <= 1 or pid == keeper then return list, pid and pid == keeper end
    list[#list + 1] = pid
  end
end

-- Returns the processes of a program, parents first. Reading the parent of each process of the machine costs more than
-- a request. So if there is a recent listing, only the processes that have started since then are examined.
local function processes_of(candidate)
  local keeper <const>, last <const> = candidate.processes.pid, listings[candidate]
  local listing <const> = { at_ms = uv.now(), names = {}, pids = {} }
  for _, name in ipairs(files.visible_names "/proc") do listing.names[name] = true end
  if last and listing.at_ms - last.at_ms < LISTING_MS then
    for _, pid in ipairs(last.pids) do
      if listing.names[tostring(pid)] then table.insert(listing.pids, pid) end
    end
    local depths <const>, new <const> = {}, {}
    for name in pairs(listing.names) do
      local pid <const> = not last.names[name] and math.tointeger(tonumber(name))
      if pid then
        local ancestors <const>, is_own <const> = M.ancestors(pid, keeper)
        if is_own then new[#new + 1], depths[pid] = pid, #ancestors end
        if is_own == nil then listing.names[name] = nil end
      end
    end
    table.sort(new, function(a, b) return depths[a] < depths[b] end)
    table.move(new, 1, #new, #listing.pids + 1, listing.pids)
  else
    listing.pids = program.descendants(keeper)
    for _, pid in ipairs(listing.pids) do listing.names[tostring(pid)] = true end
  end
  listings[candidate] = listing
  return listing.pids
end

-- Like processes_of, at a cost that does not grow with the machine. It can miss a process that has just started.
local function quick_processes_of(candidate)
  local pids <const> = candidate.processes:walk()
  return pids[1] and { candidate.processes.supervisor, table.unpack(pids) } or processes_of(candidate)
end

-- Adds a descriptor to a result of with_sockets. Returns whether it is open.
local function read_descriptor(process, fd)
  local target <const> = uv.fs_readlink(("/proc/%d/fd/%d"):format(process.pid, fd))
  local inode <const> = target and target:match "^socket:%[(%d+)%]$"
  if inode then process.inodes[inode] = fd end
  process.is_open[fd] = target and true
  return target ~= nil
end

-- Returns the processes that have sockets, parents first: a list of tables with `program`, `pid`, `inodes` (an inode
-- -> its descriptor) and `is_open` (the set of the descriptors).
local function with_sockets(programs, list_processes)
  local list <const> = {}
  for _, candidate in ipairs(programs) do
    local pids <const> = list_processes(candidate)
    for i = 2, #pids do -- the first one is the supervisor
      local process <const> = { program = candidate, pid = pids[i], inodes = {}, is_open = {} }
      local names <const> = files.visible_names(("/proc/%d/fd"):format(pids[i]))
      for _, name in ipairs(names) do read_descriptor(process, tonumber(name)) end
      list[#list + 1] = next(process.inodes) and process or nil
    end
  end
  return list
end

local function holder(candidates, inode)
  for _, candidate in ipairs(candidates) do
    if candidate.inodes[inode] then return candidate end
  end
  return nil
end

-- Updates a result of with_sockets where a new socket is likely. It has the lowest free descriptor: one that was free
-- before, or one of a recent connection that is closed by now.
local function read_likely_descriptors(scan, recent_fds)
  for _, process in ipairs(scan) do
    for _, fd in pairs(recent_fds) do read_descriptor(process, fd) end
    local free_count = 0
    for fd = 0, math.maxinteger do
      if not process.is_open[fd] and not read_descriptor(process, fd) then free_count = free_count + 1 end
      if free_count == FREE_FDS_MAX then break end
    end
  end
  return scan
end

-- During a cut, a node can pile up thousands of sockets. Reading them all for each new one would stop the relays.
local function owner_of(programs, inode)
  local memory <const> = memories[programs[1]] or { scan = {}, recent_fds = {} }
  local found = holder(memory.scan, inode) or holder(read_likely_descriptors(memory.scan, memory.recent_fds), inode)
  for _, list_processes in ipairs { quick_processes_of, processes_of } do
    if found then break end
    memory.scan = with_sockets(programs, list_processes)
    found = holder(memory.scan, inode)
  end
  if not found then return nil end
  memories[programs[1]], memory.recent_fds[found.inodes[inode] % RECENT_FDS_MAX] = memory, found.inodes[inode]
  return found
end

--- Finds the process at the other end of a connection.
-- @tparam table programs
-- @param tcp the handle of an accepted connection
-- @tparam[opt] boolean is_theirs true: no other process connects, so the only process with sockets needs no proof
-- @treturn ?table program and pid; false if another process has the connection; nil if that end is closed
function M.find(programs, tcp, is_theirs)
  local candidates = is_theirs and with_sockets(programs, processes_of)
  if candidates and #programs == 1 and #candidates == 1 then return candidates[1] end
  local inode <const> = inode_of_peer(tcp)
  if not inode then return nil end
  local found
  if candidates then found = holder(candidates, inode) else found = owner_of(programs, inode) end
  return found or inode_of_peer(tcp) and false -- the owner can have closed the socket meanwhile
end

local function inode_of_udp(port)
  local pattern <const> = ("\n *%%d+: %%x+:%04X"):format(port) .. (" +%S+"):rep(7) .. " +(%d+)"
  for _, path in ipairs { "/proc/net/udp", "/proc/net/udp6" } do
    local file <close> = io.open(path)
    local inode <const> = (file and file:read "a" or ""):match(pattern)
    if inode then return inode end
  end
  return nil
end

--- Finds the process that has a UDP port.
-- @tparam table programs
-- @tparam integer port
-- @treturn ?table as for `find`
function M.find_udp(programs, port)
  local inode <const> = inode_of_udp(port)
  return inode and (owner_of(programs, inode) or inode_of_udp(port) and false)
end

--- Returns the sockets of some programs.
-- @tparam table programs
-- @treturn table an inode, as a string -> its program
function M.by_inode(programs)
  local owners <const> = {}
  for _, found in ipairs(with_sockets(programs, quick_processes_of)) do
    for inode in pairs(found.inodes) do owners[inode] = found.program end
  end
  return owners
end

--- Returns the TCP ports on which the processes of a program listen.
-- @tparam table owner the program
-- @treturn {[integer]=integer,...} a port -> the pid of the first process that has it
function M.listening_ports(owner)
  local owned <const>, ports <const> = with_sockets({ owner }, processes_of), {}
  local pattern <const> = "^ *%d+: %x+:(%x+) %S+ 0A" .. (" +%S+"):rep(5) .. " +(%d+)"
  for _, path in ipairs(TABLES) do
    local file <close> = io.open(path)
    for line in file and file:lines() or function() end do
      local port <const>, inode <const> = line:match(pattern)
      local found <const> = inode and holder(owned, inode)
      if found then ports[tonumber(port, 16)] = found.pid end
      if not inode and line:find "^ *%d+: " then break end -- the listeners come first, and the rest can be long
    end
  end
  return ports
end

-- ---- all sockets of the machine ----

-- Reads the files from the one with this number on, in libuv's threads. The kernel gives each read whole lines.
local function read_tables(number, on_lines, on_end)
  if not TABLES[number] then return on_end() end
  local fd <const> = uv.fs_open(TABLES[number], "r", 0)
  if not fd then return read_tables(number + 1, on_lines, on_end) end
  local function on_read(_, lines)
    if lines and lines ~= "" and on_lines(lines) then return uv.fs_read(fd, READ_BYTES, -1, on_read) end
    uv.fs_close(fd)
    read_tables(number + 1, on_lines, on_end)
  end
  uv.fs_read(fd, READ_BYTES, -1, on_read)
end

--- Lists the TCP sockets of the machine, also those of closed connections. They can be many, so this never blocks the
-- loop for long. Both functions are libuv callbacks.
-- @tparam function on_socket gets the addresses of both ends, the inode, and whether the socket listens. An address of
-- IPv4 has the same text in a socket of IPv6. Returns whether to go on
-- @tparam function on_end
function M.list(on_socket, on_end)
  local pattern <const> = ": (%x+:%x+) (%x+:%x+) (%x+)" .. (" +%S+"):rep(5) .. " +(%d+)"
  read_tables(1, function(lines)
    for here, there, state, inode in lines:gmatch(pattern) do
      if not on_socket(here:sub(-#ANY_ADDRESS), there:sub(-#ANY_ADDRESS), inode, state == "0A") then return false end
    end
    return true
  end, on_end)
end

--- Returns the port of an address of `list`.
-- @tparam string address
-- @treturn integer
function M.port_of(address)
  return tonumber(address:match ":(%x+)$", 16)
end

--- Returns the address of a socket that listens on all hosts, at the port of an address of `list`.
-- @tparam string address
-- @treturn string
function M.on_any_host(address)
  return ANY_ADDRESS:match "^%x+" .. address:match ":%x+$"
end

return M
