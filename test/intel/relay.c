// `relay MARK` copies lines to the emulator's output, each after "@" and MARK. It uses the debug
// port, because a serial port takes thousands of instructions for a byte.
#include <fcntl.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/io.h>

enum { kDebugPort = 0xe9 };

static void Put(const char* text) {
  for (; *text != '\0' && *text != '\n'; ++text) outb(*text, kDebugPort);
}

int main(int argc, char** argv) {
  // Keeps the lines of several relays apart.
  const int lock = open(argv[0], O_RDONLY);
  if (argc != 2 || lock < 0 || ioperm(kDebugPort, 1, 1) != 0) return 1;
  char* line = NULL;
  size_t room = 0;
  while (getline(&line, &room, stdin) > 0) {
    flock(lock, LOCK_EX);
    Put("@");
    Put(argv[1]);
    Put(line);
    outb('\n', kDebugPort);
    flock(lock, LOCK_UN);
  }
  return 0;
}
