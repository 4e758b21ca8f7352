/**
 * Chooses the size of LMDB's memory map. The map reserves address space, not memory or disk, and it is the maximum size
 * of the state file. Many arm64 kernels give a process only 512 GiB of addresses, and `ulimit -v` may leave fewer.
 */

import { statSync } from 'node:fs'
import { join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { libc } from '../../../base/system/libc.ts'

const mapBytesMax = 2 ** 40
const mapBytesMin = 2 ** 28

/** MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE */
const reserveOnly = 0x4022

/**
 * Returns the largest size that leaves half as much again for threads and WebAssembly memories, which reserve addresses
 * too. Throws DATA_DIR if the state file in `path` does not fit.
 */
export function chooseMapBytes(path: string, canReserve: (bytes: number) => boolean = probe): number {
  const fileBytes = statSync(join(path, 'data.mdb'), { throwIfNoEntry: false })?.size ?? 0
  let bytes = mapBytesMax
  while (bytes <= fileBytes) bytes *= 2
  for (; bytes > fileBytes && bytes >= mapBytesMin; bytes /= 2) if (canReserve(1.5 * bytes)) return bytes
  const why = `the process has too little address space to map its state file of ${fileBytes} bytes: raise ulimit -v, or use a kernel with 48-bit addresses`
  throw new RoundhouseError('DATA_DIR', { path, why })
}

function probe(bytes: number): boolean {
  const system = libc()
  if (system === null) return true
  const address = system.mmap(null, bytes, 0, reserveOnly, -1, 0)
  if (Number(address) === -1) return false
  system.munmap(address, bytes)
  return true
}

/** Each replica is a database. A node can have all shards, the parents of their last doubling, and the meta shard. */
export const nodeReplicasMax = 4_096 + 2_048 + 1
