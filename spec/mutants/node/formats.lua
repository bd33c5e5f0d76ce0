--- Bugs in restoring backups, and in opening the data of released versions. ../list.lua describes the fields.

return {
}
