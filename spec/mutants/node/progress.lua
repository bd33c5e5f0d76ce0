--- Bugs that stop a cluster although a majority of its members runs. ../list.lua describes the fields.

return {
}
