/* Edits input lines at the terminal while the event loop keeps running. Uses libedit, with additional key bindings.
 *
 * line_editor_read blocks until a line is complete. To wait for a key, it calls host->wait, which runs the loop until
 * line_editor_feed is called. During this wait, callbacks can change the prompt, print text above the line, or report
 * a new terminal size.
 *
 * Texts are UTF-8. Invalid input is replaced by U+FFFD. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LINE_EDITOR_H
#define KV_SCRIPT_LINE_EDITOR_H

#include <stdbool.h>
#include <stddef.h>

#include "base/bytes.h"

struct line_editor;

/* The result of a completion (Tab), which host->complete fills in. */
struct line_completion {
  size_t erase_chars;   /* number of characters to delete before the cursor */
  struct buffer insert; /* UTF-8 text that replaces the deleted characters */
  struct buffer list;   /* lines of UTF-8 text to show below the input line; empty: none */
};

struct line_editor_host {
  void *context;
  /* Runs the loop until line_editor_feed or line_editor_end_input is called. Returns false if neither call can ever
   * happen. */
  bool (*wait)(void *context);
  /* Called when Tab is pressed. Completes the text before the cursor, which is passed in `before` (borrowed). */
  void (*complete)(void *context, struct bytes before, struct line_completion *out);
  /* Appends to `out` the hint to show in grey after `text`, if any. The cursor is at the end of the text. */
  void (*hint)(void *context, struct bytes text, struct buffer *out);
};

enum line_outcome { LINE_READ, LINE_INTERRUPTED, LINE_ENDED };

/* Creates an editor, which the caller owns. Keeps `host`. Returns NULL if libedit cannot use this terminal. */
struct line_editor *line_editor_create(const struct line_editor_host *host);
void line_editor_destroy(struct line_editor *editor);

/* Reads a line. Must not be called while another read is active. Returns:
 *   - LINE_READ: *text is the line without its newline;
 *   - LINE_INTERRUPTED: the user pressed Ctrl-C;
 *   - LINE_ENDED: the user pressed Ctrl-D on an empty line, or the input has ended. */
enum line_outcome line_editor_read(struct line_editor *editor, struct buffer *text);
bool line_editor_is_reading(const struct line_editor *editor);

/* Adds bytes that were read from the terminal to the input of the editor. */
void line_editor_feed(struct line_editor *editor, struct bytes bytes);
/* Marks the end of the input. line_editor_read still consumes all bytes that were fed before. */
void line_editor_end_input(struct line_editor *editor);
/* Sets the prompt: one line of UTF-8, with colour sequences enclosed in \1. A line that is being read shows the new
 * prompt at once. */
void line_editor_set_prompt(struct line_editor *editor, struct bytes prompt);
/* Writes whole lines above the line that is being read. */
void line_editor_print(struct line_editor *editor, struct bytes text);
void line_editor_resize(struct line_editor *editor);
void line_editor_add_history(struct line_editor *editor, struct bytes text);

/* Gets the size of the terminal on stdout. Returns false and sets nothing if stdout is not a terminal. */
bool line_editor_terminal_size(int *columns, int *rows);
/* Returns the width of a UTF-8 text in terminal columns. Each control character or invalid byte counts as one
 * column. */
size_t line_editor_width(struct bytes text);
/* Sets the locale for wide characters. Uses the environment's locale if its encoding is UTF-8, and C.UTF-8 if not. */
void line_editor_use_utf8(void);

#endif
