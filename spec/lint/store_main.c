/* Replaces src/main.c in the program that `make lint` links without the laboratory. */
#include "script/vm/vm.h"

int main(int argc, char **argv) {
  static const luaL_Reg no_modules[] = {{NULL, NULL}};
  return script_main(argc, argv, no_modules);
}
