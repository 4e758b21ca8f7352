/**
 * System calls that Node.js does not expose. This is the only file that uses koffi. Every caller of `libc` has a fallback for
 * other systems than Linux, and for platforms without a koffi binary.
 */

import { createRequire } from 'node:module'
import { constants } from 'node:os'
import { getSystemErrorName } from 'node:util'

/** A memory address. Addresses below 2^53 are numbers. */
export type Address = number | bigint

export interface Libc {
  mmap(
    address: Address | null,
    length: number,
    protection: number,
    flags: number,
    descriptor: number,
    offset: number,
  ): Address
  munmap(address: Address, length: number): number
  mlock2(address: Address, length: number, flags: number): number
  madvise(address: Address, length: number, advice: number): number
  mincore(address: Address, length: number, result: Uint8Array): number
  fadvise(descriptor: number, offset: number, length: number, advice: number): number
  getrusage(who: number, result: Uint32Array): number
  getpagesize(): number
  ioctl(descriptor: number, request: number, result: Int32Array): number
  getsockopt(descriptor: number, level: number, name: number, result: Uint8Array, length: Uint32Array): number
  statvfs(path: string, result: Uint8Array): number
  /** Null unless the C library is glibc. */
  readonly mallocTrim: ((padding: number) => number) | null
  fallocate(descriptor: number, mode: number, offset: number, length: number): number
  /** `sync_file_range`, on a thread of libuv's pool. */
  syncFileRange(descriptor: number, offset: number, length: number, flags: number, done: () => void): void
  /** `_exit`, which waits for no other thread. */
  exit(status: number): void
  alarm(seconds: number): number
  signal(signal: number, handler: Address): Address
  /** A null `library` searches the whole process. Returns 0 if there is no such symbol. */
  dlsym(library: null, name: string): Address
  /** The error number of this thread's last call. */
  errno(): number
  /** This thread's `errno` itself, which also shows the failures of calls that native modules make. */
  errnoCell(): Int32Array
  /** Wraps the address range in an ArrayBuffer. */
  view(address: Address, length: number): ArrayBuffer
}

/** With require, this module also loads on platforms without a koffi binary. */
const loadKoffi = (): typeof import('koffi') => createRequire(import.meta.url)('koffi')

let known: Libc | null | undefined

/** Loads libc on first use. Returns null outside Linux or if koffi is unavailable. */
export function libc(): Libc | null {
  if (known === undefined) known = load()
  return known
}

function load(): Libc | null {
  if (process.platform !== 'linux') return null
  let koffi: typeof import('koffi')
  try {
    koffi = loadKoffi()
  } catch {
    return null
  }
  const own = koffi.load(null) // the process itself, with whichever libc node links
  let mallocTrim: Libc['mallocTrim'] = null
  try {
    mallocTrim = own.func('int malloc_trim(size_t padding)')
  } catch {
    // musl has no such function.
  }
  let errnoCell: Int32Array | undefined
  return {
    mallocTrim,
    mmap: own.func(
      'intptr_t mmap(void *address, size_t length, int protection, int flags, int descriptor, int64_t offset)',
    ),
    munmap: own.func('int munmap(void *address, size_t length)'),
    mlock2: own.func('int mlock2(void *address, size_t length, int flags)'),
    madvise: own.func('int madvise(void *address, size_t length, int advice)'),
    mincore: own.func('int mincore(uintptr_t address, size_t length, uint8_t *result)'),
    fadvise: own.func('int posix_fadvise(int descriptor, int64_t offset, int64_t length, int advice)'),
    getrusage: own.func('int getrusage(int who, void *result)'),
    getpagesize: own.func('int getpagesize()'),
    ioctl: own.func('int ioctl(int descriptor, unsigned long request, void *result)'),
    getsockopt: own.func('int getsockopt(int descriptor, int level, int name, void *result, void *length)'),
    statvfs: own.func('int statvfs(const char *path, void *result)'),
    fallocate: own.func('int fallocate(int descriptor, int mode, int64_t offset, int64_t length)'),
    syncFileRange: own.func(
      'int sync_file_range(int descriptor, int64_t offset, int64_t length, unsigned int flags)',
    ).async,
    exit: own.func('void _exit(int status)'),
    alarm: own.func('unsigned int alarm(unsigned int seconds)'),
    signal: own.func('intptr_t signal(int signal, intptr_t handler)'),
    dlsym: own.func('intptr_t dlsym(void *library, const char *name)'),
    errno: () => koffi.errno(),
    errnoCell: () => {
      errnoCell ??= new Int32Array(
        koffi.view(own.func('void *__errno_location()')(), Int32Array.BYTES_PER_ELEMENT),
      )
      return errnoCell
    },
    view: (address, length) => koffi.view(address, length),
  }
}

/** Returns the allocator's free pages to the system, where that is possible. */
export function trimAllocator(): void {
  libc()?.mallocTrim?.(0)
}

/** Takes an exclusive flock, which lasts until the descriptor is closed. Returns false if another descriptor has it. */
export function tryLock(descriptor: number): boolean {
  const [koffi, exclusive, nonBlocking] = [loadKoffi(), 2, 4]
  if (
    koffi.load(null).func('int flock(int descriptor, int operation)')(descriptor, exclusive | nonBlocking) ===
    0
  )
    return true
  const errno = koffi.errno()
  if (errno === constants.errno.EWOULDBLOCK) return false
  throw new Error(`flock failed with ${getSystemErrorName(-errno)}`)
}
