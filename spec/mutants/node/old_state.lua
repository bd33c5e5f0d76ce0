--- Bugs that let a node act on a state that is out of date. ../list.lua describes the fields.

return {
}
