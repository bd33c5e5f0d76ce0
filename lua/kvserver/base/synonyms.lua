--- The names that etcd, Consul, Redis and other programs have for the options of kvserver and kvctl. They are not
-- accepted, but an error message leads from them to the right name (see `suggestion` in kvserver.base.mistake).
--
--     synonyms.find("--data-dir", { "--id", "--data" })   --> "--data"
local M = {}

-- Our name, and its synonyms. A synonym can occur in several rows; the first name that is valid in the place counts.
local ROWS <const> = {
  { "listen", "port p host bind bind_addr address addr http_port http_addr listen_addr listen_address listen_port "
    .. "client_addr listen_client_urls listen_peer_urls" },
  { "endpoints", "port p host address addr http_addr server url" },
  { "data", "data_dir datadir data_directory data_path dir directory d db dbpath db_path storage" },
  { "id", "node_id nodeid node_name name server_id member_id" },
  { "peers", "initial_cluster cluster members servers" },
  { "join", "retry_join replicaof" },
  { "advertise", "advertise_addr advertise_address advertise_client_urls initial_advertise_peer_urls" },
  { "memory", "in_memory dev" },
  { "config", "config_file conf c" },
  { "tls_cert", "cert cert_file tls_cert_file" },
  { "tls_key", "key key_file tls_key_file" },
  { "tls_ca", "ca cacert ca_file trusted_ca_file tls_ca_cert_file" },
  { "ca", "cacert ca_file" },
  { "heartbeat_ms", "heartbeat_interval" },
  { "election_ms", "election_timeout election_timeout_ms" },
  { "snapshot_threshold", "snapshot_count" },
  { "max_body_bytes", "max_request_bytes max_body_size" },
  { "max_value_bytes", "max_value_size" },
  { "max_key_bytes", "max_key_size" },
  { "max_connections", "maxclients" },
  { "log_level", "verbose debug" },
  { "o", "write_out w" },
  { "help", "h" },
  { "version", "v" },
}

local function plain(name)
  return (name:lower():gsub("^%-+", ""):gsub("-", "_"))
end

--- Returns the known name that means the same as an unknown one. Case and dashes make no difference.
-- @tparam string name a flag, or the key of an option
-- @tparam {string,...} names the known flags or keys
-- @treturn ?string an item of `names`
function M.find(name, names)
  local known <const>, word <const> = {}, " " .. plain(name) .. " "
  for _, other in ipairs(names) do
    if type(other) == "string" then known[plain(other)] = other end
  end
  for _, row in ipairs(ROWS) do
    if known[row[1]] and (" " .. row[2] .. " "):find(word, 1, true) then return known[row[1]] end
  end
  return nil
end

return M
