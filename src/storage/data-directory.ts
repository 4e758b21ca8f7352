/**
 * A node's data directory: its identity, and the lock that limits it to one process (directory-lock.ts).
 *
 *     node.json   the node's identity and its checksum:
 *                 { "format": 1, "clusterId": text or null, "nodeId", "storeId": 32 hex digits,
 *                   "startCount": a number, "crc32": 8 hex digits, over the compact JSON of the facts before it }
 *     CLEAN       written by a clean shutdown and removed at startup
 *     left/       the files of an earlier node that has left its cluster. It is named left.new until all have been moved.
 *
 * node.json is created first and always exists after that. It is replaced atomically (temporary file, fsync, rename,
 * fsync of the directory), so a crash leaves the old or the new version. An unreadable node.json is treated as
 * corruption and left untouched: guessing a store id could let a node vote after it has lost its state.
 */
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { RoundhouseError } from '../base/errors.ts'
import { assert } from '../base/lib/assert.ts'
import { fromUtf8 } from '../base/lib/bytes.ts'
import { crc32 } from '../base/lib/crc.ts'
import type { Random } from '../base/lib/prng.ts'
import { copyOwnership, syncDirectory } from '../base/lib/replace-file.ts'
import { systemReason } from '../base/lib/system-reason.ts'
import { type LockResult, lockDirectory } from './directory-lock.ts'
import { reserveName } from './disk-space.ts'
import { formerPeerFile, formerPeerName } from './former-peer-file.ts'
import { isNoSpace } from './no-space.ts'

const format = 1
const fileName = 'node.json'
const temporaryName = 'node.json.tmp'
const cleanName = 'CLEAN'
const leftName = 'left'
const leftDraftName = 'left.new'
/** Larger than any valid node.json. A longer file is not read. */
const fileBytesMax = 4096
/** Names that file systems and operators may have put in an otherwise unused directory. */
const harmlessNames = ['lost+found', 'logs', temporaryName, leftName, leftDraftName, formerPeerName]
/** Releases up to 0.13.0 locked the directory with a socket, which stayed behind after a crash. */
const isHarmless = (name: string) => harmlessNames.includes(name) || /^LOCK(\.[0-9a-f]{32})?$/.test(name)

const nodeIdPattern = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/
const clusterIdPattern = /^[\x21-\x7e]{1,128}$/
const storeIdPattern = /^[0-9a-f]{32}$/

export interface NodeIdentity {
  /** Null until the node bootstraps or joins a cluster. It never changes after that. */
  readonly clusterId: string | null
  readonly nodeId: string
  /** Generated randomly with the directory, so that a node that lost its disk cannot pass as its former self. */
  readonly storeId: string
  /** The version of the directory's layout. */
  readonly format: number
  /** The number of times that the directory was opened, including this one. */
  readonly startCount: number
}

export interface DataDirectoryOptions {
  /** Created if it does not exist. */
  readonly path: string
  /** Null accepts any existing node and never creates one. */
  readonly nodeId: string | null
  readonly random: Random
}

/**
 * Opens and locks the directory, and increments the start count. Throws DATA_DIR without changing anything if the path
 * is locked, belongs to another node, has a newer format, is damaged, holds foreign files, or is not a writable
 * directory.
 */
export async function openDataDirectory({
  path: given,
  nodeId,
  random,
}: DataDirectoryOptions): Promise<DataDirectory> {
  assert(nodeId === null || nodeIdPattern.test(nodeId), `node id ${nodeId}`)
  const path = resolve(given)
  makeDirectory(path, nodeId)
  // The directory of another node is reported as such, even while that node runs. The read under the lock is authoritative.
  readIdentity(path, nodeId)
  const lock = lockDirectory(path)
  if (lock.kind !== 'locked') throw dataDirError(path, lock.reason)
  try {
    if (nodeId !== null) finishSettingAside(path)
    const found = readIdentity(path, nodeId)
    const identity: NodeIdentity =
      found === null
        ? {
            format,
            clusterId: null,
            nodeId: nodeId!,
            storeId: Buffer.from(random.bytes(16)).toString('hex'),
            startCount: 1,
          }
        : { ...found, startCount: found.startCount + 1 }
    try {
      writeWithReserve(path, identity)
    } catch (error) {
      throw dataDirError(path, `${fileName} can't be written: ${systemReason(error)}`)
    }
    return new DataDirectory(path, identity, found === null, takeClean(path), lock)
  } catch (error) {
    lock.release()
    throw error
  }
}

/**
 * For a node that has left its cluster: makes the next start move the files aside, and so start as a new node. The files replace any that
 * were moved earlier. The directory itself stays, because it may be a mount point. Returns their future path. Throws DATA_DIR.
 *
 * If `member` is given, the new node joins at that address. It might otherwise create a cluster, since no heartbeat reaches a non-member.
 */
export function setAside(path: string, member: string | null = null): string {
  withOldFiles(path, () => {
    formerPeerFile(path).keep(member)
    mkdirSync(join(path, leftDraftName), { recursive: true })
  })
  return join(path, leftName)
}

/** Moves the files that `setAside` has marked. The caller must hold the lock. After a crash, the next start continues the move. */
function finishSettingAside(path: string): void {
  const draft = join(path, leftDraftName)
  if (!existsSync(draft)) return
  const move = (names: readonly string[]) => {
    syncDirectory(path)
    for (const name of names) renameSync(join(path, name), join(draft, name))
    syncDirectory(draft)
  }
  withOldFiles(path, () => {
    const names = readdirSync(path).filter(name => !isHarmless(name))
    // node.json goes last, because a directory that has other files without it is rejected.
    move(names.filter(name => name !== fileName))
    move(names.filter(name => name === fileName))
    rmSync(join(path, leftName), { recursive: true, force: true })
    renameSync(draft, join(path, leftName))
    syncDirectory(path)
  })
}

function withOldFiles(path: string, work: () => void): void {
  try {
    work()
  } catch (error) {
    const why = `this node has left the cluster, and its files cannot be moved to ${leftName}/: ${systemReason(error)}`
    throw dataDirError(path, why)
  }
}

type Lock = Extract<LockResult, { kind: 'locked' }>

export class DataDirectory {
  /** Absolute. */
  readonly path: string
  /** Whether this call initialized the directory. An older one may also lack a cluster id, if its node never joined. */
  readonly isNew: boolean
  /** True if the previous process closed everything. Otherwise its writes may have been interrupted. */
  readonly wasClean: boolean
  private current: NodeIdentity
  private failure: RoundhouseError | null = null
  private lock: Lock | null

  /** Use `openDataDirectory`. */
  constructor(path: string, identity: NodeIdentity, isNew: boolean, wasClean: boolean, lock: Lock) {
    this.path = path
    this.wasClean = wasClean || isNew
    this.current = identity
    this.isNew = isNew
    this.lock = lock
  }

  get identity(): NodeIdentity {
    return this.current
  }

  /**
   * Durably assigns the node to a cluster. Throws DATA_DIR if it belongs to another one, and INVALID_ARGUMENT for an
   * invalid id. After a disk error, this and all later calls throw STORAGE_FAILED.
   */
  setClusterId(id: string): void {
    assert(this.lock !== null, `${this.path}: used after close`)
    if (this.failure !== null) throw this.failure
    if (!clusterIdPattern.test(id)) {
      const accepted = '1 to 128 printable ASCII characters without spaces'
      throw new RoundhouseError('INVALID_ARGUMENT', { what: `cluster id ${JSON.stringify(id)}`, accepted })
    }
    const { clusterId } = this.current
    if (clusterId === id) return
    if (clusterId !== null) throw dataDirError(this.path, `it belongs to cluster ${clusterId}, not to ${id}`)
    const next = { ...this.current, clusterId: id }
    try {
      writeIdentity(this.path, next)
    } catch (error) {
      const what = join(this.path, fileName)
      this.failure = new RoundhouseError('STORAGE_FAILED', { what, why: systemReason(error) })
      throw this.failure
    }
    this.current = next
  }

  /** Whether the directory has been deleted. Open files keep working after that, so nothing else notices until the next start. */
  get isDeleted(): boolean {
    return !existsSync(join(this.path, fileName))
  }

  /** Builds the DATA_DIR error for a full disk at startup, and releases the reserve for the next start. */
  noSpaceToStart(error: Error): RoundhouseError {
    const advice = releaseReserve(this.path)
      ? 'its reserve was released, so start the node again'
      : 'free some space'
    return dataDirError(this.path, `not enough disk space to start (${systemReason(error)}); ${advice}`)
  }

  /** Releases the lock. All files must be closed first; `isClean` means that they closed without errors. */
  close(isClean = false): void {
    if (isClean && this.lock !== null && this.failure === null) noteClean(this.path)
    this.lock?.release()
    this.lock = null
  }
}

/** Returns whether the last shutdown was clean, and durably removes the marker. */
function takeClean(path: string): boolean {
  const file = join(path, cleanName)
  if (statSync(file, { throwIfNoEntry: false }) === undefined) return false
  rmSync(file)
  syncDirectory(path)
  return true
}

function noteClean(path: string): void {
  try {
    writeFileSync(join(path, cleanName), '')
    syncDirectory(path)
  } catch {
    // Without the marker, the next start scrubs everything, which is slower but safe.
  }
}

function dataDirError(path: string, why: string): RoundhouseError {
  return new RoundhouseError('DATA_DIR', { path, why })
}

/** Durably creates the directory and its parents if needed, and checks that it is usable. */
function makeDirectory(path: string, nodeId: string | null): void {
  try {
    const found = statSync(path, { throwIfNoEntry: false })
    if (found === undefined) {
      if (nodeId === null) throw dataDirError(path, 'it does not exist')
      const first = mkdirSync(path, { recursive: true, mode: 0o700 })
      // A new directory is durable once its parent is synced.
      if (first !== undefined) {
        for (let created = path; created.length >= first.length; created = dirname(created))
          syncDirectory(dirname(created))
      }
    } else if (!found.isDirectory()) throw dataDirError(path, 'it is not a directory')
  } catch (error) {
    if (error instanceof RoundhouseError) throw error
    throw dataDirError(path, `it can't be accessed or created: ${systemReason(error)}`)
  }
  for (const [mode, description] of [
    [constants.R_OK | constants.X_OK, 'read'],
    [constants.W_OK, 'written'],
  ] as const) {
    try {
      accessSync(path, mode)
    } catch (error) {
      throw dataDirError(path, `it can't be ${description}: ${systemReason(error)}`)
    }
  }
}

/** Returns the directory's identity, or null if it is unused and `nodeId` may claim it. Throws DATA_DIR. */
function readIdentity(path: string, nodeId: string | null): NodeIdentity | null {
  let bytes: Buffer | null
  let foreign: string[]
  try {
    // List first: a concurrent process creates node.json before any other file.
    foreign = readdirSync(path).filter(name => !isHarmless(name))
    bytes = readSmallFile(join(path, fileName))
  } catch (error) {
    throw dataDirError(path, `${fileName} can't be read: ${systemReason(error)}`)
  }
  if (bytes === null) {
    if (foreign.length > 0) {
      const some = foreign.slice(0, 3).join(', ') + (foreign.length > 3 ? ', …' : '')
      throw dataDirError(path, `it is not a data directory: it has no ${fileName} and is not empty (${some})`)
    }
    if (nodeId === null) throw dataDirError(path, `it is empty and holds no node`)
    return null
  }
  const parsed = parseIdentity(bytes)
  if (typeof parsed === 'string') throw dataDirError(path, parsed)
  if (nodeId !== null && parsed.nodeId !== nodeId) {
    throw dataDirError(path, `it belongs to node ${parsed.nodeId}, not to ${nodeId}`)
  }
  return parsed
}

/** Returns null if the file does not exist. */
function readSmallFile(file: string): Buffer | null {
  const found = statSync(file, { throwIfNoEntry: false })
  if (found === undefined) return null
  // An oversized file is corrupt. Return a placeholder that fails the length check.
  return found.isFile() && found.size > fileBytesMax ? Buffer.alloc(fileBytesMax + 1) : readFileSync(file)
}

/** Parses node.json. Returns an error message if it is invalid. */
export function parseIdentity(bytes: Uint8Array): NodeIdentity | string {
  const damaged = (description: string) =>
    `${fileName} is damaged: ${description}; nothing was changed: restore the file, or replace this node by a new one`
  if (bytes.length === 0) return damaged('it is empty')
  if (bytes.length > fileBytesMax) return damaged(`it is longer than ${fileBytesMax} bytes`)
  let value: unknown
  try {
    value = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
  } catch {
    return damaged('it is not valid JSON')
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    return damaged('it is not a JSON object')
  const fields = value as Record<string, unknown>
  // Check the format first, since a newer one may have other fields.
  if (!isCount(fields.format)) return damaged('"format" is not a version number')
  if (fields.format > format) {
    return `${fileName} has format ${fields.format}, but this release supports format ${format}: use a newer release`
  }
  for (const [name, isValid] of Object.entries(checks)) {
    if (!Object.hasOwn(fields, name)) return damaged(`"${name}" is missing`)
    if (!isValid(fields[name])) return damaged(`"${name}" is not valid`)
  }
  const unknown = Object.keys(fields).find(name => !Object.hasOwn(checks, name))
  if (unknown !== undefined) return damaged(`${JSON.stringify(unknown)} is an unknown field`)
  const { crc32: checksum, ...facts } = fields
  const identity = facts as unknown as NodeIdentity
  if (checksum !== checksumOf(identity)) return damaged('its checksum is wrong')
  return identity
}

const isText = (pattern: RegExp) => (value: unknown) => typeof value === 'string' && pattern.test(value)

/** Excludes the largest safe integer, so that the count can always be incremented. */
function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 1 && (value as number) < Number.MAX_SAFE_INTEGER
}

const checks: Record<keyof NodeIdentity | 'crc32', (value: unknown) => boolean> = {
  format: isCount,
  clusterId: value => value === null || isText(clusterIdPattern)(value),
  nodeId: isText(nodeIdPattern),
  storeId: isText(storeIdPattern),
  startCount: isCount,
  crc32: isText(/^[0-9a-f]{8}$/),
}

function ordered({ format, clusterId, nodeId, storeId, startCount }: NodeIdentity): NodeIdentity {
  return { format, clusterId, nodeId, storeId, startCount }
}

function checksumOf(identity: NodeIdentity): string {
  return crc32(fromUtf8(JSON.stringify(ordered(identity))))
    .toString(16)
    .padStart(8, '0')
}

/** Deletes the reserve, for a disk that filled up while the node was down. Returns false if there is none. */
function releaseReserve(path: string): boolean {
  const reserve = join(path, reserveName)
  if (!existsSync(reserve)) return false
  rmSync(reserve)
  return true
}

function writeWithReserve(path: string, identity: NodeIdentity): void {
  try {
    writeIdentity(path, identity)
  } catch (error) {
    if (!isNoSpace(error) || !releaseReserve(path)) throw error
    writeIdentity(path, identity)
  }
}

/** Durably replaces node.json. */
function writeIdentity(path: string, identity: NodeIdentity): void {
  const temporary = join(path, temporaryName)
  const text = JSON.stringify({ ...ordered(identity), crc32: checksumOf(identity) }, null, 2)
  // Remove any leftover first, so that the write never follows a link.
  rmSync(temporary, { force: true })
  const descriptor = openSync(temporary, 'wx', 0o600)
  try {
    writeFileSync(descriptor, `${text}\n`)
    // The node must still be able to read it after root has run a subcommand on the directory.
    copyOwnership(descriptor, join(path, fileName))
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
  renameSync(temporary, join(path, fileName))
  syncDirectory(path)
}
