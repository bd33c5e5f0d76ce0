/* The program starts here. lua/kvserver/tools/cli.lua reads the arguments, and starts a server or a script. */
#include "lab/bindings/bindings.h"
#include "script/vm/vm.h"

int main(int argc, char **argv) {
  return script_main(argc, argv, lab_modules);
}
