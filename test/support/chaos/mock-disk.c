// A disk with bad sectors, for LD_PRELOAD under Linux. mock-disk.ts explains it, and writes the marks.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define SECTOR 4096
#define REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

struct mark {
  char magic[10];
  unsigned char error;
  unsigned char fails_whole_read;
};

// Returns the offset of the first bad sector that the range touches, or -1.
static off64_t find_bad_sector(int fd, off64_t at, size_t count, struct mark *mark) {
  struct stat64 file;
  int saved = errno;
  int is_file = count > 0 && fstat64(fd, &file) == 0 && S_ISREG(file.st_mode) && file.st_blocks > 0;
  off64_t found = -1;
  for (off64_t sector = at - at % SECTOR; is_file && found < 0 && at < file.st_size; sector += SECTOR) {
    if (sector >= at + (off64_t)count || syscall(SYS_pread64, fd, mark, sizeof *mark, sector) != sizeof *mark) break;
    if (memcmp(mark->magic, "BAD\0SECTOR", sizeof mark->magic) == 0) found = sector;
  }
  errno = saved;
  return found;
}

// Returns how many bytes may be read, or -1. If that is less than `count`, errno has the sector's error.
static ssize_t readable_bytes(int fd, off64_t at, size_t count) {
  struct mark mark;
  off64_t bad = at < 0 ? -1 : find_bad_sector(fd, at, count, &mark);
  if (bad < 0) return count;
  errno = mark.error;
  return bad <= at || mark.fails_whole_read ? -1 : bad - at;
}

ssize_t read(int fd, void *to, size_t count) {
  REAL(read);
  ssize_t bytes = readable_bytes(fd, lseek64(fd, 0, SEEK_CUR), count);
  return bytes < 0 ? -1 : real(fd, to, bytes);
}

ssize_t pread64(int fd, void *to, size_t count, off64_t at) {
  REAL(pread64);
  ssize_t bytes = readable_bytes(fd, at, count);
  return bytes < 0 ? -1 : real(fd, to, bytes, at);
}

ssize_t pread(int fd, void *to, size_t count, off_t at) { return pread64(fd, to, count, at); }

// The engines read their write-ahead logs and manifests with this.
#undef fread_unlocked
size_t fread_unlocked(void *to, size_t size, size_t count, FILE *file) {
  REAL(fread_unlocked);
  ssize_t bytes = size == 1 ? readable_bytes(fileno(file), ftello64(file), count) : (ssize_t)count;
  int error = errno;
  size_t done = bytes > 0 ? real(to, size, bytes, file) : 0;
  if (bytes < (ssize_t)count) errno = error;
  return done;
}

// Node copies a file with these. It then falls back to reading.
ssize_t copy_file_range(int from, off64_t *from_at, int to, off64_t *to_at, size_t count, unsigned flags) {
  errno = ENOSYS;
  return -1;
}

ssize_t sendfile64(int to, int from, off64_t *at, size_t count) {
  errno = EINVAL;
  return -1;
}

// LevelDB maps its tables. A page of an empty file raises SIGBUS, as the page of a bad sector does.
void *mmap64(void *address, size_t count, int protection, int flags, int fd, off64_t at) {
  char *start = (char *)syscall(SYS_mmap, address, count, protection, flags, fd, at);
  struct mark mark;
  off64_t bad = start == MAP_FAILED || fd < 0 || protection != PROT_READ ? -1 : find_bad_sector(fd, at, count, &mark);
  if (bad < 0) return start;

  int empty = memfd_create("bad-sector", 0);
  syscall(SYS_mmap, start + (bad - at), SECTOR, protection, MAP_SHARED | MAP_FIXED, empty, 0);
  close(empty);
  return start;
}

void *mmap(void *address, size_t count, int protection, int flags, int fd, off_t at) {
  return mmap64(address, count, protection, flags, fd, at);
}
