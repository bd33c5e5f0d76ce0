---@meta
-- The types that no table of the program describes. `make` generates the other definitions.

---@alias kvserver.duration string such as "80ms", "1.5s" or "1m30s"

---No value has this type, so an editor marks a misspelled option.
---@alias kvserver.unknown_option "unknown option"

-- ---- keys ----

---@class kvserver.Entry
---@field key string
---@field value string absent with keys_only
---@field created integer the log index at which the key was created
---@field modified integer the log index at which the key was last written
---@field lease? integer
---@field expires_in_ms? integer
---@field session? { behavior: "release"|"delete", ttl_ms: integer } only in `previous`, and with `holders`

---@class kvserver.OperationResult
---@field value? string
---@field omitted? boolean
---@field modified? integer
---@field deleted? integer
---@field lease? integer
---@field expires_in_ms? integer

---@class kvserver.Change
---@field op "put"|"delete"
---@field key string
---@field index integer only in hooks
---@field value? string
---@field created? integer
---@field modified? integer
---@field reason? "deleted"|"expired"
---@field previous? kvserver.Entry

-- ---- scenarios ----

---@class kvserver.Cluster
---@field kv kvserver.Keys reads and writes keys, as `kv` does in the console
---@field net kvserver.Net the faults of the network
---@field history kvserver.History the operations of all clients
---@field world kvserver.World
---@field counts table<string, integer> the counters that the summary of the run shows
---@field count fun(self: kvserver.Cluster, name: string, times?: integer) increases a counter
---@field on_destroy fun(self: kvserver.Cluster, f: function) adds a clean-up, which must not wait

---The environment of the nodes. Scenarios that test kvserver itself use its other fields, which can change.
---@class kvserver.World
---@field name string the value of --world, such as "sim"
---@field release fun(self: kvserver.World, from: string, to: string) ends c.net:hold for the link between two node ids
---@field [string] any

---@class kvserver.Node
---@field id string such as "n1"
---@field number integer
---@field disk kvserver.Disk
---@field clock kvserver.Clock
---@field last_status? kvserver.Status the status before the last n:kill

---@class kvserver.Status
---@field not_ready? string only in sim

---@class kvserver.History
---@field [integer] table
---@field counts fun(self: kvserver.History): table<string, integer> counts the operations by outcome and by kind

---@class kvserver.Load
---@field history kvserver.History the history of the cluster

---@class kvserver.Nemesis
---@field counts table<string, integer>

---@class kvserver.Worker
---@field name string

---@class kvserver.Fault
---@field text? string what the fault has done

---The result of a request of c:client. It is a table even if the request has failed, so read `ok` or `outcome`.
---@class kvserver.Result
---@field ok boolean whether the request has succeeded
---@field outcome "ok"|"fail"|"unknown" a node has answered; the request had no effect; or it may have had one
---@field err_code? string
---@field err_msg? string
---@field status? integer the HTTP status
---@field node? string the id of the node that has answered
---@field attempts { node: string, at: number, response: string, fault: string? }[]
---@field leader_hint? { leader_id: string, leader_addr: string }
---@field value? string
---@field values? table<string, string>
---@field entries? kvserver.Entry[]
---@field next? string
---@field created? integer
---@field modified? integer
---@field index? integer
---@field deleted? integer
---@field more? boolean
---@field lease? integer
---@field ttl_ms? integer
---@field expires_in_ms? integer
---@field succeeded? boolean
---@field condition? integer
---@field results? kvserver.OperationResult[]
---@field op_id? string
---@field replay? "same"|"older"

---@class kvserver.Response
---@field status integer
---@field headers table<string, string> with names in lower case
---@field body string

---@class kvserver.Task
---@field join fun(self: kvserver.Task): ... waits for the function, and returns its results
---@field cancel fun(self: kvserver.Task): true
---@field is_running fun(self: kvserver.Task): boolean

---@class kvserver.Watch
---@field next fun(self: kvserver.Watch, within?: kvserver.duration): kvserver.Changes?, string?
---@field close fun(self: kvserver.Watch): true
---@field why? string why a `for` loop over the watch has ended
---@overload fun(): kvserver.Changes

---@alias kvserver.Changes { index: integer, changes: kvserver.Change[] }

---@class kvserver.Lock
---@field name string the key of the lock
---@field value string the value of this key
---@field lease integer the lease of this key
---@field token integer increases with each new holder
---@field keeper kvserver.Task renews the lock; a scenario cancels it to imitate a holder that has died
---@field is_held fun(self: kvserver.Lock): boolean
---@field release fun(self: kvserver.Lock): string? returns nil, or why the lock was lost

-- ---- kvserver.client ----

---The response to a request for keys or leases, also if the node has refused it.
---@class kvserver.Reply
---@field ok boolean whether the request has succeeded
---@field status integer the HTTP status
---@field err_code? string
---@field err_msg? string
---@field leader_hint? { leader_id: string, leader_addr: string }
---@field index? integer
---@field replay? "same"|"older"
---@field op_id? string of an asynchronous write
---@field value? string
---@field values table<string, string> of mget
---@field created? integer
---@field modified? integer
---@field deleted? integer
---@field more? boolean
---@field lease? integer
---@field ttl_ms? integer
---@field expires_in_ms? integer
---@field succeeded? boolean
---@field condition? integer
---@field results? kvserver.OperationResult[]
---@field entries kvserver.Entry[] of scan
---@field next string of scan: "", or the option `after` (with `reverse`, `before`) for the next page
---@field events kvserver.Changes[] of changes

-- ---- admin scripts ----

---The options of kvserver.client.connect that give a client the rights of the console.
---@type table
access = {}

---The result of `ping` for the node of the console.
---@type kvserver.ping.record
about = ping()

---Returns the commands of another node.
---@param target? string a data directory, an admin socket or an endpoint
---@return kvserver.Commands|{ about: kvserver.ping.record, close: function }
function connect(target) end

---Lists the nodes of this machine.
---@return { id: string, pid: integer, path: string, peers: any }[]
function nodes() end

---Prints values as the console does.
function show(...) end

---Asks the user a question.
---@param question string
---@return boolean
function confirm(question) end

-- ---- your own commands ----

---The commands of the file in KVSERVER_COMMANDS.
---@type table<string, fun(...: string|number): ...>
my = {}

---An item of the list that the file in KVSERVER_COMMANDS returns.
---@class kvserver.Command
---@field name string the command is `my.NAME` in the console, and `kvctl my NAME`
---@field summary string one line for the help
---@field arguments? string[] their names; an optional one is in brackets, as in { "from", "[to]" }
---@field writes? boolean true: the console needs --rw
---@field columns? string[] the order of the fields in the output
---@field run fun(...: string): ... returns the result, or nil and an error message

-- ---- hooks ----

---@class kvserver.Event
---@field name kvserver.event_name
---@field id string this node, or the member that is down or up
---@field term integer
---@field leader_id string "" if no leader is known

---Adds a hook for an event of the node.
---@param event kvserver.event_name
---@param hook fun(event: kvserver.Event): ...
function on(event, hook) end

---Adds a hook that runs at least once for each change of a key with the prefix, in the order of the log.
---@param event "change"
---@param prefix string
---@param hook fun(change: kvserver.Change): ...
function on(event, prefix, hook) end

---@class kvserver.every.options
---@field leader_only? boolean the hook runs only if this node is the leader at that moment
---@field timeout? kvserver.duration the time limit for one call (default: "10m")
---@field [string] kvserver.unknown_option

---Adds a hook that runs whenever the wall clock passes a multiple of the interval.
---@param interval kvserver.duration
---@param options kvserver.every.options
---@param hook function
---@overload fun(interval: kvserver.duration, hook: function)
function every(interval, options, hook) end

---@class kvserver.ServerPort
---@field host string where the node must listen
---@field port integer
---@field address string the HOST:PORT at which the other nodes reach it

---@class kvserver.ServerPeer
---@field id string
---@field address string HOST:PORT
---@field ports table<string, { address: string }>

--- The argument of `command` in the description of a server.
---@class kvserver.ServerNode: kvserver.ServerPort
---@field id string "n1" to "nN"
---@field data string an empty folder that survives the restarts of the node
---@field peers kvserver.ServerPeer[] the other nodes
---@field ports table<string, kvserver.ServerPort> the further ports that the description asks for
---@field snapshot_threshold? integer a small number if the scenario wants snapshots

---@class kvserver.ServerOperation
---@field key string
---@field value string
---@field expected string for cas; "" stands for a missing key
---@field keys string[] for mget and mdelete
---@field entries { key: string, value: string }[] for mput
---@field client_id? string
---@field seq? integer

---@class kvserver.ServerResponse: kvserver.Response
---@field json any the decoded body

---@alias kvserver.ServerHttp fun(method: string, path: string, body?: string|table, headers?: table): kvserver.ServerResponse
---@alias kvserver.ServerRun fun(words: any[], stdin?: string): { code: integer, stdout: string, stderr: string }
---@alias kvserver.ServerOutcome "ok"|"redirect"|"fail"|"unknown"
