/* Damages the files of a simulated node, whether it runs or not. A damage is durable at once. */
#ifndef KV_SIM_DAMAGE_H
#define KV_SIM_DAMAGE_H

#include "lab/sim/storage.h"

enum sim_damage {
  SIM_DAMAGE_FLIP,
  SIM_DAMAGE_CUT,  /* to no bytes, at a random byte, or in a segment at the beginning of a batch */
  SIM_DAMAGE_ZERO, /* from a position that is chosen in the same way */
  SIM_DAMAGE_REMOVE,
  SIM_DAMAGE_OLDER /* the file is as it was at sim_damage_keep_files, or missing if it did not exist then */
};

/* Remembers the content of all files, for SIM_DAMAGE_OLDER. */
void sim_damage_keep_files(struct sim_storage *storage);
/* Damages a file. Returns false if the file is missing or empty, or if the disk has another fault. */
bool sim_damage_file(struct sim_storage *storage, const char *name, enum sim_damage how);
/* Damages a random file in a random way. */
void sim_damage_any(struct sim_storage *storage);

struct sim_world;
/* These functions do the same for a node of a world, and count the fault. */
void sim_world_keep_files(struct sim_world *world, uint8_t number);
bool sim_world_damage(struct sim_world *world, uint8_t number, const char *name, enum sim_damage how);

#endif
