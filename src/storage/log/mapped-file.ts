/**
 * Read-only access to a file as memory: through mmap where available, otherwise through a heap copy. A mapping uses the
 * page cache and no heap.
 *
 * A mapping could crash the process in three ways. Each is prevented:
 * - SIGSEGV on access after munmap. `close` maps anonymous zero pages over the range (MAP_FIXED), which releases the
 *   file but keeps the addresses valid. The range is unmapped only after its last view has been garbage collected.
 * - SIGBUS on access past the end of the file. Only sealed files are mapped, and they are replaced or unlinked but
 *   never truncated.
 * - SIGBUS on an unreadable page (btrfs reports corruption this way). All pages are locked and read before the first
 *   access, by a call that returns an error instead (MADV_POPULATE_READ, Linux 5.14). If that call fails or the lock
 *   exceeds RLIMIT_MEMLOCK, the file is read normally, which also reports corruption as an error.
 *
 * Writing through a mapping is not supported: a full disk would raise SIGBUS, and a failed write-back would go
 * unreported.
 */
import { closeSync, fstatSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { assert } from '../../base/lib/assert.ts'
import { type Bytes, emptyBytes } from '../../base/lib/bytes.ts'
import { type Address, libc } from '../../base/system/libc.ts'
import type { Disk } from './ports.ts'

export interface MappedFile {
  readonly kind: 'mapped' | 'heap'
  /** The contents at open. Must not be accessed after `close`; earlier views of a mapping then read zeros. */
  readonly bytes: Bytes
  /** Releases the file. Idempotent. */
  close(): void
}

/** Opens the sealed file at `path`, relative to the disk's root. Throws if it is missing. */
export type MapFile = (path: string) => MappedFile

/** Reads whole files into the heap. Used for simulated disks and on platforms without mmap. */
export function heapMapper(disk: Disk): MapFile {
  return path => {
    const file = disk.open(path)
    try {
      return new HeapFile(file.read(0, file.size()))
    } finally {
      file.close()
    }
  }
}

/** Maps files under the directory `root`. Uses `fallBack` for files that cannot be mapped. */
export function memoryMapper(root: string, fallBack: MapFile): MapFile {
  const memory = platformMemory()
  if (memory === null) return fallBack
  return path => {
    const descriptor = openSync(join(root, path), 'r')
    try {
      const length = fstatSync(descriptor).size
      if (length === 0) return new HeapFile(emptyBytes)
      const address = memory.map(descriptor, length)
      return address === null ? fallBack(path) : new MemoryFile(memory, address, length)
    } finally {
      closeSync(descriptor) // a mapping outlives its descriptor
    }
  }
}

class HeapFile implements MappedFile {
  readonly kind = 'heap'
  private content: Bytes | null

  constructor(content: Bytes) {
    this.content = content
  }

  get bytes(): Bytes {
    assert(this.content !== null, 'the bytes of a closed file were accessed')
    return this.content
  }

  close(): void {
    this.content = null
  }
}

class MemoryFile implements MappedFile {
  readonly kind = 'mapped'
  private content: Bytes | null
  private readonly memory: Memory
  private readonly address: Address
  private readonly length: number

  constructor(memory: Memory, address: Address, length: number) {
    this.memory = memory
    this.address = address
    this.length = length
    this.content = new Uint8Array(memory.view(address, length))
  }

  get bytes(): Bytes {
    assert(this.content !== null, 'the bytes of a closed file were accessed')
    return this.content
  }

  close(): void {
    if (this.content === null) return
    this.content = null
    this.memory.release(this.address, this.length)
  }
}

interface Memory {
  /** Maps and reads the first `length` bytes. Returns null on a bad page or at a mapping or locking limit. */
  map(descriptor: number, length: number): Address | null
  /** Wraps the range in an ArrayBuffer. The range is unmapped after the buffer is garbage collected. */
  view(address: Address, length: number): ArrayBuffer
  /** Replaces the file's pages with zero pages. */
  release(address: Address, length: number): void
}

const PROT_READ = 1
const MAP_SHARED = 0x01
const MAP_PRIVATE = 0x02
const MAP_FIXED = 0x10
/** With MAP_NORESERVE, maps zero pages without reserving swap. */
const MAP_ANONYMOUS = 0x20
const MAP_NORESERVE = 0x4000
const MLOCK_ONFAULT = 1
const MADV_POPULATE_READ = 22

let known: Memory | null | undefined

/** Returns the shared instance, or null if mmap is unavailable. */
function platformMemory(): Memory | null {
  known ??= loadMemory()
  return known
}

function loadMemory(): Memory | null {
  const system = libc()
  if (system === null) return null
  const unreachable = new FinalizationRegistry<{ address: Address; length: number }>(range => {
    system.munmap(range.address, range.length)
  })

  return {
    map(descriptor, length) {
      const address = system.mmap(null, length, PROT_READ, MAP_SHARED, descriptor, 0)
      if (Number(address) === -1) return null
      // Lock before reading, so that no page can be evicted in between and faulted in again on access.
      const isLocked = system.mlock2(address, length, MLOCK_ONFAULT) === 0
      if (isLocked && system.madvise(address, length, MADV_POPULATE_READ) === 0) return address
      system.munmap(address, length)
      return null
    },
    view(address, length) {
      const buffer = system.view(address, length)
      unreachable.register(buffer, { address, length })
      return buffer
    },
    release(address, length) {
      const flags = MAP_PRIVATE | MAP_FIXED | MAP_ANONYMOUS | MAP_NORESERVE
      // On failure the file stays mapped until the range is collected, which only delays freeing its disk space.
      system.mmap(address, length, PROT_READ, flags, -1, 0)
    },
  }
}
