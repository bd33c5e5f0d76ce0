--- Bugs that end a lease early, late or never. ../list.lua describes the fields.

return {
}
