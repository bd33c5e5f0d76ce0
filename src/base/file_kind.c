#include "base/file_kind.h"

enum { TAR_MAGIC_OFFSET = 257 };

#define MAGIC(text)                                                                                                    \
  { (const uint8_t *)(text), sizeof(text) - 1 }

static const char utf_16[] = "in UTF-16, as Windows PowerShell writes it; convert it with iconv -f UTF-16 -t UTF-8";
static const char utf_32[] = "in UTF-32; convert it with iconv -f UTF-32 -t UTF-8";
static const char encrypted[] = "encrypted; decrypt it first";

static const struct {
  struct bytes magic;
  const char *explanation;
} kinds[] = {
    {MAGIC("\xFF\xFE\0\0"), utf_32},
    {MAGIC("\0\0\xFE\xFF"), utf_32},
    {MAGIC("\xFF\xFE"), utf_16},
    {MAGIC("\xFE\xFF"), utf_16},
    {MAGIC("\x1F\x8B"), "compressed with gzip; decompress it with gzip -d"},
    {MAGIC("\x1F\x9D"), "compressed with compress; decompress it with gzip -d"},
    {MAGIC("\x28\xB5\x2F\xFD"), "compressed with zstd; decompress it with zstd -d"},
    {MAGIC("\xFD\x37zXZ\0"), "compressed with xz; decompress it with xz -d"},
    {MAGIC("\x5D\0\0"), "compressed with lzma; decompress it with xz -d"},
    {MAGIC("\x04\x22\x4D\x18"), "compressed with lz4; decompress it with lz4 -d"},
    {MAGIC("LZIP\x01"), "compressed with lzip; decompress it with lzip -d"},
    {MAGIC("PK\x03\x04"), "a compressed zip archive; extract it with unzip"},
    {MAGIC("7z\xBC\xAF\x27\x1C"), "a compressed 7z archive; extract it with 7z x"},
    {MAGIC("age-encryption.org/"), encrypted},
    {MAGIC("-----BEGIN AGE ENCRYPTED FILE-----"), encrypted},
    {MAGIC("-----BEGIN PGP MESSAGE-----"), encrypted},
    {MAGIC("HTTP/"), "an HTTP response with its headers; download it again, without the option -i of curl"},
    {MAGIC("{\"ok\":false"), "an error response of a node; download it again with curl -f, which saves no errors"},
};

static bool has_at(struct bytes text, size_t offset, struct bytes part) {
  return text.len >= offset + part.len && memcmp(text.data + offset, part.data, part.len) == 0;
}

static bool is_markup(struct bytes head) {
  size_t at = 0;
  while (at < head.len && head.data[at] != 0 && strchr(" \t\r\n", head.data[at]) != NULL)
    at++;
  if (at + 2 > head.len || head.data[at] != '<') return false;
  int next = head.data[at + 1], letter = next | ('a' - 'A');
  return next == '!' || next == '?' || (letter >= 'a' && letter <= 'z');
}

const char *file_kind_explain(struct bytes head) {
  struct bytes mark;
  if (has_at(head, 0, bytes_of(BYTE_ORDER_MARK))) bytes_take(&head, strlen(BYTE_ORDER_MARK), &mark);
  for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++)
    if (has_at(head, 0, kinds[i].magic)) return kinds[i].explanation;
  if (has_at(head, 0, bytes_of("BZh")) && has_at(head, 4, bytes_of("1AY&SY")))
    return "compressed with bzip2; decompress it with bzip2 -d";
  if (has_at(head, TAR_MAGIC_OFFSET, bytes_of("ustar")) && head.data[TAR_MAGIC_OFFSET - 1] == 0)
    return "a tar archive; extract it with tar -xf";
  if (is_markup(head))
    return "an HTML or XML page, such as the error page or the login page of a proxy; download it again with curl -f";
  if (head.len < 4) return NULL;
  /* Without a byte order mark, UTF-16 shows in the zero byte of each ASCII character. */
  const uint8_t *at = head.data;
  if (at[0] != 0 && at[1] == 0 && at[2] != 0 && at[3] == 0)
    return "in UTF-16; convert it with iconv -f UTF-16LE -t UTF-8";
  if (at[0] == 0 && at[1] != 0 && at[2] == 0 && at[3] != 0)
    return "in UTF-16; convert it with iconv -f UTF-16BE -t UTF-8";
  return NULL;
}
