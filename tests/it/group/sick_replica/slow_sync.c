/* Preloaded into a replica: each sync of its log takes 0.6 seconds. */
#include <unistd.h>

int fdatasync(int file) {
    usleep(600000);
    return fsync(file);
}
