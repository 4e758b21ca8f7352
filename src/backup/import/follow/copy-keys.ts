/** Makes some keys of the destination equal to those of the source: it replaces them, or deletes them if they were copied. */

import { slotCount } from '../../../base/api/slot.ts'
import { RemoteError } from '../../../base/errors.ts'
import { emptyBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import type { Client } from '../../../client/client.ts'
import { keysPerMark } from '../../../core/commands/keys/marks.ts'
import { CallWindow } from '../../restore/call-window.ts'
import {
  type Existing,
  type KeyOutcome,
  type KeyPart,
  type KeyTarget,
  KeyWriter,
} from '../../restore/key-writer.ts'
import { differencesAmong, differingParts } from '../compare.ts'
import { isDenied } from '../denied.ts'
import type { KeyReader } from '../source.ts'
import { databaseOf, type Entry, idOf, type Lane, nameOf } from './backlog.ts'
import type { CopiedKeys } from './copied-keys.ts'
import type { Ledger } from './ledger.ts'
import type { Patch, Patches } from './patches.ts'

export interface Destination {
  /** Null for a one-time copy, which records nothing and therefore deletes nothing. */
  readonly ledger: Ledger | null
  /** It is `marked` if there is a ledger. */
  readonly existing: Existing
  readonly keys: KeyReader
  /** Throws EVICTING if the destination may have evicted keys that were written. */
  confirm?(): Promise<void>
  targetOf(database: number): Promise<
    Required<Pick<KeyTarget, 'load' | 'staging'>> & {
      readonly client: Pick<Client<Buffer>, 'run' | 'atomic'>
    }
  >
}

export interface Batch {
  readonly database: number
  readonly entries: readonly Entry[]
  readonly lane: Lane
  readonly patches: Patches
  readonly copies: CopiedKeys
  /** Whether to replace unmarked keys too. They are never deleted. */
  readonly overwrites: boolean
  /** Throws unless keys may be deleted. */
  beforeDeleting(): Promise<void>
}

export interface Copied extends Record<KeyOutcome, number> {
  deleted: number
  /** A large key was updated in place. */
  isPatched: boolean
  /** The keys that the large lane must copy, by ID. */
  readonly deferred: Set<string>
  /** The reasons why keys cannot be imported, by ID. */
  readonly leftOut: Map<string, string>
}

/** Small keys are collected up to this size, so that one call records them in the ledger. */
const heldBytesMax = 2 * 1024 * 1024
/** Fewer keys than this share a call whatever their shards, instead of taking one call each. */
const fewKeys = 1_000
const keptReason =
  'written in the destination with other contents, or deleted there (--overwrite replaces them)'

/** No write is in flight once it has returned or thrown. */
export async function copyKeys(
  reader: KeyReader,
  { ledger, existing, keys: present, targetOf }: Destination,
  { database, entries, lane, patches, copies, overwrites, beforeDeleting }: Batch,
): Promise<Copied> {
  const { staging, client, ...target } = await targetOf(database)
  const names = entries.map(({ id }) => nameOf(id))
  const copied: Copied = {
    keys: 0,
    kept: 0,
    expired: 0,
    deleted: 0,
    isPatched: false,
    deferred: new Set(),
    leftOut: new Map(),
  }
  const absent = new Map(names.map(name => [toLatin1(name), name]))
  const { isRecorded, exists, record, end } = await copies.start(database, names)
  const guarded = (part: KeyPart): KeyPart =>
    exists(part.key) && !overwrites ? { ...part, existing: 'copied' } : part
  const scanned = new Set(entries.flatMap(({ id, isScanned }) => (isScanned ? [id.slice(1)] : [])))
  const takeOver = async (parts: readonly KeyPart[]) => {
    for (const some of partsOf(overwrites ? parts : [], keysPerMark))
      await client.run('KEY.MARK', ...some.map(({ key }) => key))
  }
  const kept: Buffer[] = []
  const load: KeyTarget['load'] = async keys => {
    const outcomes = await target.load(keys)
    for (const [i, [key]] of keys.entries()) if (outcomes[i] === 'kept') kept.push(key)
    return outcomes
  }
  const calls = new CallWindow()
  const small = new KeyWriter(
    { load },
    existing,
    copied,
    calls,
    names.length < fewKeys ? slotCount : undefined,
  )
  /** The last parts of large keys. */
  const unpublished = new Map<string, KeyPart>()
  const staged = new Map<string, Buffer>()
  const large = new KeyWriter(
    {
      load: async keys => {
        const id = idOf(database, keys[0]![0])
        if (!staged.has(id)) await ledger?.add('staged', [Buffer.from(id, 'latin1')])
        staged.set(id, Buffer.from(id, 'latin1'))
        return await load(keys)
      },
      staging: {
        ...staging,
        has: async key => (await staging.has(key)) && kept.push(key) > 0,
        publish: async (name, key, ...rest) => {
          await record([unpublished.get(idOf(database, key))!])
          unpublished.delete(idOf(database, key))
          const outcome = await staging.publish(name, key, ...rest)
          if (outcome === 'kept') kept.push(key)
          return outcome
        },
      },
    },
    existing,
    copied,
    calls,
  )
  let held: KeyPart[] = []
  let heldBytes = 0
  const write = async () => {
    const parts = held
    held = []
    heldBytes = 0
    await takeOver(parts)
    // A key that was copied before and is only named by a scan has usually not changed.
    const isLikelySame = ({ key }: KeyPart) => exists(key) && scanned.has(toLatin1(key))
    const doubtful = parts.filter(isLikelySame)
    // The comparison only saves writes, so a destination that cannot be read gets them all.
    const differing = await differingParts(present, database, doubtful).catch(() => doubtful)
    const changed = [...parts.filter(part => !isLikelySame(part)), ...differing]
    await record(parts)
    for (const part of changed) await small.add(guarded(part), 0)
  }
  const found = (key: Buffer) => absent.delete(toLatin1(key))
  const defer = (key: Buffer) => found(key) && copied.deferred.add(idOf(database, key))
  let patch: Patch | null = null
  let deleted: Buffer[]
  try {
    await reader.read(database, names, {
      add: async part => {
        // Each further call would take its whole time limit to fail too.
        if (calls.failure !== null) throw calls.failure
        const { key, isFirst, isLast } = part
        if (isLast) found(key)
        if (isFirst && (lane === 'large' || !isLast)) await takeOver([part])
        if (isFirst) patch = lane === 'large' && isRecorded(key) ? await patches.start(database, part) : null
        if (patch !== null) {
          patch.add(part)
          if (!isLast) return
          await record([part])
          const outcome = await patch.apply(part.expiresAtMs)
          copied.isPatched = true
          if (outcome === 'written') copied.keys++
          if (outcome === 'unfit') copied.deferred.add(idOf(database, key))
          return
        }
        if (!isFirst && isLast) unpublished.set(idOf(database, key), part)
        if (!isFirst || !isLast) return await large.add(guarded(part), 0)
        held.push(part)
        heldBytes += part.bytes
        if (heldBytes >= heldBytesMax) await write()
      },
      abandon: () => large.abandon(),
      leaveOut: (key, reason) => found(key) && copied.leftOut.set(idOf(database, key), reason),
      ...(lane === 'small' ? { defer } : {}),
    })
    await write()
    deleted = [...absent.values()].filter(isRecorded)
    if (deleted.length > 0) await beforeDeleting().then(() => record(deleted.map(deletionOf)))
    for (const key of deleted) await small.add(deletionOf(key), 0)
    await small.send()
  } catch (error) {
    // If this fails too, the parts expire or are removed by `removeStaged`.
    await large.abandon().catch(() => {})
    throw error
  } finally {
    await calls.settled()
  }
  if (calls.failure !== null) throw calls.failure
  if (unpublished.size > 0 && ledger !== null)
    throw new RemoteError('NOT_READY', 'a large key was deleted while it was being written')
  // A copy may have expired while its write was delayed, so it is written again.
  const isLate = (key: Buffer) => exists(key) && !exists(key, Date.now())
  for (const key of kept.filter(isLate)) copied.deferred.add(idOf(database, key))
  const changed = kept.filter(key => !copied.deferred.has(idOf(database, key)))
  await end(changed, deleted)
  // Nothing is lacking if the source has deleted such a key, or if both sides have the same contents.
  for (const { name, how } of await differencesAmong(reader, present, database, changed))
    if (how !== 'extra') copied.leftOut.set(idOf(database, name), keptReason)
  await ledger?.remove('staged', [...staged.values()])
  return { ...copied, deleted: deleted.length - kept.filter(key => absent.has(toLatin1(key))).length }
}

/** Deletes the parts of large keys whose copy was interrupted. No copy may be in progress. */
export async function removeStaged({ ledger, targetOf }: Destination): Promise<void> {
  const ids = (await ledger?.namesIn('staged')) ?? []
  for (const id of ids.map(each => toLatin1(each)))
    await (await targetOf(databaseOf(id))).staging.remove(nameOf(id)).catch(error => {
      // The name is recorded before its first part, so it may be one that the user could never write.
      if (!isDenied(error)) throw error
    })
  await ledger?.remove('staged', ids)
}

/** Loading an expired value deletes a key in the same call as the writes, and without a transaction across shards. */
function deletionOf(key: Buffer): KeyPart {
  return {
    key,
    type: 'string',
    elements: [emptyBytes],
    expiresAtMs: 1,
    bytes: 0,
    isFirst: true,
    isLast: true,
  }
}
