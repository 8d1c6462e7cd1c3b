// Replaces the static binary, whose build takes too long for a test. It has the commands that the packages need.
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int main(int count, char **arguments) {
    if (count == 2 && strcmp(arguments[1], "--version") == 0) {
        puts("muster " VERSION);
        return 0;
    }
    if (count == 3 && strcmp(arguments[1], "completion") == 0) {
        puts("# completions");
        return 0;
    }
    if (count == 3 && strcmp(arguments[1], "man") == 0) {
        char *folder = arguments[2];
        for (char *slash = strchr(folder + 1, '/'); slash; slash = strchr(slash + 1, '/')) {
            *slash = '\0';
            mkdir(folder, 0755);
            *slash = '/';
        }
        mkdir(folder, 0755);
        return chdir(folder) != 0 || !freopen("muster.1", "w", stdout) || puts(".TH MUSTER 1") < 0;
    }
    return 2;
}
