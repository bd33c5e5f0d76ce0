--- Bugs in the use of memory and disk space. ../list.lua describes the fields.

return {
}
