-- The configuration of the node that `systemctl start kvserver` runs. `man kvserver` lists the options.
-- Before other machines can use the node, it needs certificates and tokens: see
-- /usr/share/doc/kvserver/manual/security.md.
---@type kvserver.Config
return { listen = "127.0.0.1:7000" }
