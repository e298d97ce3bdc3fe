/* What runtime.c and nccl.c share.
 *
 * Both define functions of NVIDIA's libraries. A definition leaves out the last parameters if it does not read them,
 * which the calling conventions of Linux allow.
 */

#include <stdbool.h>

#define SUCCESS 0 /* in each of these libraries */

/* Define a function that has nothing to do here. */
#define SUCCEEDS(function) \
  int function(void) { return SUCCESS; }

/* Return the machine's number for the GPU that the calling thread uses, whatever CUDA_VISIBLE_DEVICES calls it. */
int find_physical_gpu(void);

/* Return whether this process has launched a collective that will never complete. */
bool is_collective_stuck(void);
