/* The table of the fields that a JSON body can have (enum body_field), and the checks of their values. */
#ifndef KV_HTTPAPI_INPUT_FIELDS_H
#define KV_HTTPAPI_INPUT_FIELDS_H

#include "httpapi/request/api.h"
#include "types/json_object.h"

#define TTL_IS_WRONG "expected 500 to 315360000000 (10 years)"

/* The object that the shapes below must be read with. */
struct fields_reader {
  struct json_object object; /* its target is a struct body; must be the first member */
  const struct config *config;
  enum err_code code; /* the code of the error in object.message */
};

/* Returns the fields that the JSON body of a route can have. */
struct json_shape body_shape(const struct route *route);
extern const struct json_shape body_all_fields;      /* the fields of all routes */
extern const struct json_shape body_condition_shape; /* the fields of an element of `if` */
/* Says why a condition cannot have a field of this name. */
void body_explain_condition(struct bytes name, struct error *why);

#endif
