--- Bugs that let two clusters serve in place of one. ../list.lua describes the fields.

return {
}
