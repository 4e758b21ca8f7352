/** Makes some keys of the destination equal to those of the source: it replaces them, or deletes them if they were copied. */
import { slotCount } from '../../api/slot.ts'
import { CallWindow } from '../../backup/restore/call-window.ts'
import { type KeyPart, type KeyTarget, KeyWriter } from '../../backup/restore/key-writer.ts'
import { RemoteError } from '../../errors.ts'
import { emptyBytes } from '../../lib/bytes.ts'
import type { KeyReader } from '../source.ts'
import { databaseOf, idOf, nameOf } from './backlog.ts'
import type { Ledger } from './ledger.ts'

export interface Destination {
  readonly ledger: Ledger
  targetOf(database: number): Promise<Required<KeyTarget>>
}

export interface Copied {
  readonly written: number
  readonly deleted: number
  /** The keys that were not read because they are large, by ID. */
  readonly deferred: ReadonlySet<string>
  /** The reasons why keys cannot be imported, by ID. */
  readonly leftOut: ReadonlyMap<string, string>
}

/** The ledger's space for the temporary names of large keys. */
const stagedSpace = 'staged'
/** Small keys are collected up to this size, so that one call records them in the ledger. */
const heldBytesMax = 2 * 1024 * 1024
/** Fewer keys than this share a call whatever their shards, instead of taking one call each. */
const fewKeys = 1_000

/** No write is in flight once it has returned or thrown. */
export async function copyKeys(
  reader: KeyReader,
  { ledger, targetOf }: Destination,
  database: number,
  names: readonly Buffer[],
  defersLarge: boolean,
): Promise<Copied> {
  const { load, staging } = await targetOf(database)
  const absent = new Map(names.map(name => [name.toString('latin1'), name]))
  const [deferred, leftOut] = [new Set<string>(), new Map<string, string>()]
  const calls = new CallWindow()
  const counts = { keys: 0, kept: 0, expired: 0 }
  const small = new KeyWriter(
    { load },
    'replace',
    counts,
    calls,
    names.length < fewKeys ? slotCount : undefined,
  )
  const unpublished = new Set<string>()
  const staged = new Map<string, Buffer>()
  const large = new KeyWriter(
    {
      load: async keys => {
        const id = idOf(database, keys[0]![0])
        if (!staged.has(id)) await ledger.add(stagedSpace, [Buffer.from(id, 'latin1')])
        staged.set(id, Buffer.from(id, 'latin1'))
        return await load(keys)
      },
      staging: {
        ...staging,
        publish: async (name, key, ...rest) => {
          unpublished.delete(idOf(database, key))
          await ledger.add(database, [key])
          return await staging.publish(name, key, ...rest)
        },
      },
    },
    'replace',
    counts,
    calls,
  )
  let held: KeyPart[] = []
  let heldBytes = 0
  const write = async () => {
    const parts = held
    held = []
    heldBytes = 0
    await ledger.add(
      database,
      parts.map(({ key }) => key),
    )
    for (const part of parts) await small.add(part, 0)
  }
  const found = (key: Buffer) => absent.delete(key.toString('latin1'))
  const defer = (key: Buffer) => found(key) && deferred.add(idOf(database, key))
  let deleted: Buffer[]
  try {
    await reader.read(database, names, {
      add: async part => {
        if (part.isLast) found(part.key)
        if (!part.isFirst && part.isLast) unpublished.add(idOf(database, part.key))
        if (!part.isFirst || !part.isLast) return await large.add(part, 0)
        held.push(part)
        heldBytes += part.bytes
        if (heldBytes >= heldBytesMax) await write()
      },
      abandon: () => large.abandon(),
      leaveOut: (key, reason) => found(key) && leftOut.set(idOf(database, key), reason),
      ...(defersLarge ? { defer } : {}),
    })
    await write()
    deleted = await ledger.among(database, [...absent.values()])
    for (const key of deleted) await small.add(deletionOf(key), 0)
    await small.send()
  } finally {
    await calls.settled()
  }
  if (calls.failure !== null) throw calls.failure
  if (unpublished.size > 0)
    throw new RemoteError('NOT_READY', 'a large key was deleted while it was being written')
  await ledger.remove(database, deleted)
  await ledger.remove(stagedSpace, [...staged.values()])
  return { written: counts.keys, deleted: deleted.length, deferred, leftOut }
}

/** Deletes the parts of large keys whose copy was interrupted. No copy may be in progress. */
export async function removeStaged({ ledger, targetOf }: Destination): Promise<void> {
  for await (const page of ledger.pages(stagedSpace)) {
    for (const id of page.map(each => each.toString('latin1')))
      await (await targetOf(databaseOf(id))).staging.remove(nameOf(id))
    await ledger.remove(stagedSpace, page)
  }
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
