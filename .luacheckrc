std = "lua54"
max_line_length = 120
files["spec"] = { std = "+busted" }
files[".busted"] = { std = "lua54" }
files["lua/admin"] = { read_globals = { "about", "access", "connect", "nodes", "raft", "status" } } -- admin scripts
files["lua/install/backup-hooks.lua"] = { read_globals = { "backup", "every", "prune_backups" } } -- hooks
files["lua/install/leader-hooks.lua"] = { read_globals = { "access", "cluster", "every", "ping", "raft", "status" } }
files["scenarios"] = { std = "+busted" } -- luassert
files["lua/install/definitions"] = { ignore = { "1", "2", "631" } } -- declarations for editors, without code
