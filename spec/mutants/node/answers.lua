--- Bugs that make the response to a write untrue. ../list.lua describes the fields.

return {
}
