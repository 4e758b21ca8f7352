/**
 * The system's calls that Node.js does not offer, through koffi: the only file that knows it. Each caller has a way to do
 * without, for a platform that koffi has no binary for.
 */
import { createRequire } from 'node:module'

/** An address in this process: below 2^53 a number. */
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
  statvfs(path: string, result: Uint8Array): number
  /** Null unless the C library is glibc. */
  readonly mallocTrim: ((padding: number) => number) | null
  /** The range as an ArrayBuffer. */
  view(address: Address, length: number): ArrayBuffer
}

let known: Libc | null | undefined

/** Linux's, looked for once; null elsewhere. */
export function libc(): Libc | null {
  if (known === undefined) known = load()
  return known
}

function load(): Libc | null {
  if (process.platform !== 'linux') return null
  let koffi: typeof import('koffi')
  try {
    // Not an import: a platform without a binary must still be able to load this file.
    koffi = createRequire(import.meta.url)('koffi')
  } catch {
    return null
  }
  const own = koffi.load(null) // the process itself: node is linked with libc, whichever it is
  let mallocTrim: Libc['mallocTrim'] = null
  try {
    mallocTrim = own.func('int malloc_trim(size_t padding)')
  } catch {
    // musl has no such function.
  }
  return {
    mallocTrim,
    mmap: own.func(
      'intptr_t mmap(void *address, size_t length, int protection, int flags, int descriptor, int64_t offset)',
    ),
    munmap: own.func('int munmap(void *address, size_t length)'),
    mlock2: own.func('int mlock2(void *address, size_t length, int flags)'),
    madvise: own.func('int madvise(void *address, size_t length, int advice)'),
    statvfs: own.func('int statvfs(const char *path, void *result)'),
    view: (address, length) => koffi.view(address, length),
  }
}

/** Returns the allocator's free pages to the system, where that is possible. */
export function trimAllocator(): void {
  libc()?.mallocTrim?.(0)
}
