// Linked into release binaries by static_cxx.rs. Debian 12's static C++ library calls arc4random for std::random_device, and
// glibc has that function only since 2.36. With this definition, the binary also starts with glibc 2.34.

#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

__attribute__((visibility("hidden"))) uint32_t arc4random(void) {
    uint32_t value;
    // The function cannot report an error, so glibc aborts too.
    if (getentropy(&value, sizeof value) != 0) {
        abort();
    }
    return value;
}
