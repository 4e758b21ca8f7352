import { type Database, open, type RootDatabase } from 'lmdb'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, latin1Of, readUint32LE, tailOf, toLatin1, writeLatin1 } from '../../../base/lib/bytes.ts'
import { crc32, rowChecksum } from '../../../base/lib/crc.ts'
import { transientCopy } from '../../../base/lib/transient.ts'
import { libc } from '../../../base/system/libc.ts'
import { checksumBytes, keyBytesMax } from '../row-codec.ts'
import { chooseMapBytes } from './map-size.ts'

/**
 * The options and layout of the state's LMDB environment. The main thread only reads it, and the workers write. lmdb-js
 * opens a path once per process, so all threads share one environment.
 *
 *     directory          replica (8 bytes, big-endian) → checkpoint record (checkpoint-record.ts)
 *                        or one zero byte if the replica was destroyed and its corrupt database abandoned
 *     r<replica>.<edition>   row key → stored checksum u32 LE | value
 *
 * The stored checksum is rowChecksum(key, value) XOR salt(replica, edition). A row from another database, reached
 * through a corrupt page or a stale handle, therefore fails the check.
 */
export type Rows = Database<Bytes, string>
export type Root = RootDatabase<Bytes, string>

/** Writes Latin-1 keys directly into LMDB's key buffer. This avoids a Buffer per key and preserves their order. */
const latin1Keys = { writeKey: writeLatin1, readKey: latin1Of }

const databaseOptions = { encoding: 'binary', keyEncoder: latin1Keys, cache: false } as const

/** Extra database slots for the directory and for second editions during snapshot installs. */
const spareDatabases = 72

export const directoryName = 'directory'

/** `isTemporary` disables syncing, for state that is never read after its process exits. */
export function openEnvironment(
  path: string,
  replicasMax: number,
  readOnly = false,
  isTemporary = false,
  mapBytes = chooseMapBytes(path),
): Root {
  // A random read needs one page. Sequential readers request their own (read-ahead.ts), if the platform lets them.
  const missingFromTypes = { noReadAhead: libc() !== null }
  return open<Bytes, string>({
    path,
    noSubdir: false,
    readOnly,
    noSync: isTemporary,
    // With the default, lmdb-js acknowledges a commit before its sync and ignores a failed sync.
    overlappingSync: false,
    maxDbs: replicasMax + spareDatabases,
    mapSize: mapBytes,
    ...missingFromTypes,
    ...databaseOptions,
  })
}

/** Opens or creates a database. Creating one commits synchronously unless a write transaction is open. */
export function openRows(root: Root, name: string): Rows {
  return root.openDB<Bytes, string>(name, databaseOptions)
}

/** Lists the named databases in a new read transaction. LMDB stores each name with a trailing NUL. */
export function databaseNames(root: Root): string[] {
  root.resetReadTxn()
  return [...root.getKeys({ start: '\x00' })].map(name => (name.endsWith('\x00') ? name.slice(0, -1) : name))
}

export function rowsName(replica: number, edition: number): string {
  return `r${replica}.${edition}`
}

export function parseRowsName(name: string): { replica: number; edition: number } | null {
  const match = /^r(\d+)\.(\d+)$/.exec(name)
  return match === null ? null : { replica: Number(match[1]), edition: Number(match[2]) }
}

export function directoryKey(replica: number): string {
  const key = Buffer.alloc(8)
  key.writeBigUInt64BE(BigInt(replica))
  return toLatin1(key)
}

/** The directory value for a replica whose database is too corrupt to drop safely. */
export const abandoned: Bytes = new Uint8Array(1)

export function isAbandoned(record: Bytes): boolean {
  return record.length === 1
}

export function parseDirectoryKey(key: string): number {
  return Number(Buffer.from(key, 'latin1').readBigUInt64BE())
}

export function rowSalt(replica: number, edition: number): number {
  return crc32(Buffer.from(rowsName(replica, edition), 'latin1'))
}

/**
 * Returns a stored row's value. With `isCopied`, it outlives `stored`. Throws CORRUPT unless the checksum matches its key,
 * value, replica and edition.
 */
export function checkedValue(
  stored: Bytes,
  key: string,
  replica: number,
  salt: number,
  isCopied = false,
): Bytes {
  if (stored.length >= checksumBytes && key.length <= keyBytesMax) {
    const value = isCopied
      ? transientCopy(stored, checksumBytes, stored.length)
      : tailOf(stored, checksumBytes)
    if ((rowChecksum(key, value) ^ salt) >>> 0 === readUint32LE(stored, 0)) return value
  }
  throw corruptRow(replica, key)
}

export function corruptRow(replica: number, key: string): RoundhouseError {
  const printable = JSON.stringify(key.length > 64 ? `${key.slice(0, 64)}…` : key)
  return new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what: `row ${printable}` })
}
