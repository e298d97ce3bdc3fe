/* Mock NCCL on one machine: the ranks exchange their tensors through a file that all of them map.
 *
 * Like NCCL, it waits for ever for a missing rank, and refuses two ranks on one GPU. It also refuses ranks that
 * disagree about a collective, for which NCCL would hang or return wrong numbers.
 */

#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "mock_cuda.h"

#define MOST_RANKS 8
#define MOST_BYTES (256L << 20) /* of a tensor; the file is sparse */
#define POLL_MICROSECONDS 500

/* These have the values of nccl.h. */
enum { SYSTEM_ERROR = 2, INVALID_ARGUMENT = 4, INVALID_USAGE = 5 };
enum { SUM = 0 };
typedef enum { INT8, UINT8, INT32, UINT32, INT64, UINT64, FLOAT16, FLOAT32, FLOAT64, BFLOAT16 } Type;

static const size_t BYTES_OF_TYPE[] = {1, 1, 4, 4, 8, 8, 2, 4, 8, 2};

typedef enum { ALL_GATHER, ALL_REDUCE, BROADCAST } Collective;

typedef struct {
  char path[128];
} UniqueId;

/* The part of the file that one rank writes. */
typedef struct {
  atomic_long barriers; /* how many the rank has reached */
  int gpu;
  Collective collective;
  size_t bytes;
  char tensor[MOST_BYTES];
} Slot;

#define FILE_BYTES (MOST_RANKS * sizeof(Slot))

typedef struct {
  int world;
  int rank;
  atomic_bool is_aborted;
  Slot *slots;
} Communicator;

static atomic_bool is_stuck;

bool is_collective_stuck(void) { return is_stuck; }

/* A real collective returns at once and hangs on the GPU, which is the only hang that torch's watchdog notices. */
static void wait_for_all(Communicator *group) {
  const char *hang_file = getenv("MOCK_NCCL_HANG");
  long reached = ++group->slots[group->rank].barriers;
  for (int rank = 0; rank < group->world; rank++) {
    while (group->slots[rank].barriers < reached && !group->is_aborted && !is_stuck) {
      if (hang_file && access(hang_file, F_OK) == 0) is_stuck = true;
      usleep(POLL_MICROSECONDS);
    }
  }
}

int ncclGetUniqueId(UniqueId *id) {
  strcpy(id->path, "/tmp/mock-cuda-nccl-XXXXXX");
  int file = mkstemp(id->path);
  if (file < 0 || ftruncate(file, FILE_BYTES) < 0) return SYSTEM_ERROR;
  close(file);
  return SUCCESS;
}

/* Hang if the folder MOCK_NCCL_SETUP_HANG exists, after leaving a file for this rank there. */
static void hang_if_asked(int rank) {
  const char *name = getenv("MOCK_NCCL_SETUP_HANG");
  int folder = name ? open(name, O_DIRECTORY) : -1;
  if (folder < 0) return;
  char file[] = {'0' + rank, 0};
  close(openat(folder, file, O_CREAT | O_WRONLY, 0600));
  for (;;) pause();
}

int ncclCommInitRankConfig(Communicator **created, int world, UniqueId id, int rank) {
  hang_if_asked(rank);
  if (world > MOST_RANKS) return INVALID_ARGUMENT;
  int file = open(id.path, O_RDWR);
  Slot *slots = mmap(NULL, FILE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (slots == MAP_FAILED) return SYSTEM_ERROR;
  close(file);

  Communicator *group = malloc(sizeof(Communicator));
  *group = (Communicator){.world = world, .rank = rank, .slots = slots};
  *created = group;
  slots[rank].gpu = find_physical_gpu();
  wait_for_all(group);
  unlink(id.path);
  for (int other = 0; other < world; other++) {
    if (other != rank && slots[other].gpu == slots[rank].gpu) return INVALID_USAGE;
  }
  return SUCCESS;
}

int ncclCommCount(Communicator *group, int *world) {
  *world = group->world;
  return SUCCESS;
}

int ncclCommUserRank(Communicator *group, int *rank) {
  *rank = group->rank;
  return SUCCESS;
}

/* Show this rank's tensor to the others, and wait for theirs. */
static int share_tensor(Communicator *group, Collective collective, const void *tensor, size_t bytes) {
  if (bytes > MOST_BYTES) return INVALID_ARGUMENT;
  while (is_stuck) pause();
  Slot *own = &group->slots[group->rank];
  own->collective = collective;
  own->bytes = bytes;
  memcpy(own->tensor, tensor, bytes);
  wait_for_all(group);
  for (int rank = 0; rank < group->world && !is_stuck; rank++) {
    if (group->slots[rank].collective != collective || group->slots[rank].bytes != bytes) return INVALID_USAGE;
  }
  return SUCCESS;
}

int ncclAllGather(const void *tensor, char *gathered, size_t count, Type type, Communicator *group) {
  size_t bytes = count * BYTES_OF_TYPE[type];
  int error = share_tensor(group, ALL_GATHER, tensor, bytes);
  if (error) return error;
  for (int rank = 0; rank < group->world; rank++) memcpy(gathered + rank * bytes, group->slots[rank].tensor, bytes);
  wait_for_all(group);
  return SUCCESS;
}

int ncclBroadcast(const void *tensor, void *received, size_t count, Type type, int root, Communicator *group) {
  size_t bytes = count * BYTES_OF_TYPE[type];
  int error = share_tensor(group, BROADCAST, tensor, bytes);
  if (error) return error;
  memcpy(received, group->slots[root].tensor, bytes);
  wait_for_all(group);
  return SUCCESS;
}

int ncclBcast(void *tensor, size_t count, Type type, int root, Communicator *group) {
  return ncclBroadcast(tensor, tensor, count, type, root, group);
}

#define ADD_NUMBERS(Number) \
  for (size_t i = 0; i < count; i++) ((Number *)total)[i] += ((const Number *)tensor)[i]

/* A bfloat16 is the upper half of a float. */
typedef union {
  uint32_t bits;
  float value;
} Float;

static uint16_t add_bfloat16(uint16_t first, uint16_t second) {
  Float sum = {.bits = (uint32_t)first << 16};
  sum.value += (Float){.bits = (uint32_t)second << 16}.value;
  uint32_t is_odd = sum.bits >> 16 & 1;
  return (sum.bits + 0x7fff + is_odd) >> 16; /* round to the nearest number, and ties to even */
}

static int add_tensor(void *total, const void *tensor, size_t count, Type type) {
  switch (type) {
    case INT8: ADD_NUMBERS(int8_t); return SUCCESS;
    case UINT8: ADD_NUMBERS(uint8_t); return SUCCESS;
    case INT32: ADD_NUMBERS(int32_t); return SUCCESS;
    case INT64: ADD_NUMBERS(int64_t); return SUCCESS;
    case FLOAT32: ADD_NUMBERS(float); return SUCCESS;
    case FLOAT64: ADD_NUMBERS(double); return SUCCESS;
    case BFLOAT16:
      for (size_t i = 0; i < count; i++) {
        ((uint16_t *)total)[i] = add_bfloat16(((uint16_t *)total)[i], ((const uint16_t *)tensor)[i]);
      }
      return SUCCESS;
    default: return INVALID_ARGUMENT;
  }
}

int ncclAllReduce(const void *tensor, void *total, size_t count, Type type, int operation, Communicator *group) {
  if (operation != SUM) return INVALID_ARGUMENT;
  size_t bytes = count * BYTES_OF_TYPE[type];
  int error = share_tensor(group, ALL_REDUCE, tensor, bytes);
  if (error) return error;
  memset(total, 0, bytes);
  for (int rank = 0; rank < group->world; rank++) error = add_tensor(total, group->slots[rank].tensor, count, type);
  wait_for_all(group);
  return error;
}

int ncclCommAbort(Communicator *group) {
  if (group) group->is_aborted = true; /* like NCCL, accept a communicator that torch has already cleared */
  return SUCCESS;
}

int ncclCommGetAsyncError(Communicator *group, int *error) {
  *error = SUCCESS;
  return SUCCESS;
}

SUCCEEDS(ncclGroupStart)
SUCCEEDS(ncclGroupEnd)
SUCCEEDS(ncclCommRegister)
SUCCEEDS(ncclCommDeregister)
SUCCEEDS(ncclCommRevoke)
SUCCEEDS(ncclCommFinalize)
SUCCEEDS(ncclCommDestroy)
