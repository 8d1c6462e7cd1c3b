/* Preloaded into a replica: while the file SLOW_SYNC_FILE exists, each sync of its log takes 0.6 seconds. */
#include <stdlib.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access(getenv("SLOW_SYNC_FILE"), F_OK) == 0) {
        usleep(600000);
    }
    return fsync(file);
}
