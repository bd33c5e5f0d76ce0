#include "base/environment.h"

#include <stdlib.h>
#include <string.h>

struct bytes environment_get(const char *name) {
  static const char white_space[] = " \t\r\n\v\f";
  const char *text = getenv(name);
  if (text == NULL) text = "";
  text += strspn(text, white_space);
  size_t len = strlen(text);
  while (len > 0 && strchr(white_space, text[len - 1]) != NULL)
    len--;
  return bytes_make(text, len);
}
