/* Let the real cuDNN report another minor version, as an older cuDNN in LD_LIBRARY_PATH would. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>

#include "mock_cuda.h"

enum { MINOR_VERSION = 1 }; /* as in CUDA's library_types.h */

int cudnnGetProperty(int property, int *value) {
  const char *minor = getenv("MOCK_CUDNN_MINOR");
  if (minor && property == MINOR_VERSION) {
    *value = atoi(minor);
    return SUCCESS;
  }
  int (*get_property)(int, int *) = dlsym(dlopen("libcudnn.so.9", RTLD_LAZY), "cudnnGetProperty");
  return get_property(property, value);
}
