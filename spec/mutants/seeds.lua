-- The seed that last found each bug. `make mutants ARGS=--record` writes this file.
return {
}
