/* A static program crashes in the shared libraries that nsswitch.conf can name, such as myhostname.
   So it uses only the sources that are built into glibc. */
#include <nss.h>

[[gnu::constructor]] static void use_built_in_sources() {
  __nss_configure_lookup("hosts", "files dns");
  __nss_configure_lookup("passwd", "files");
  __nss_configure_lookup("services", "files");
}
