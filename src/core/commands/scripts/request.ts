/**
 * The arguments of SCRIPT.RUN, into which a node translates EVAL and EVALSHA.
 *
 * ```
 *  a key that selects the shard | header | the body or its SHA-1 | KEYS… | ARGV…
 *
 *  header  flags 1 byte (see `flags`) · varint shards + 8,192 × shard epoch · varint number of KEYS · varint caller
 *          [varint count · each grant: action 1 byte, verdict 1 byte, sized name]
 *          [varint count · each cursor: sized ID in UTF-8, sized position]
 *          [1 byte: 1, if the outcome must have the undeclared keys that the script reads]
 * ```
 */
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromUtf8, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { ScriptInput } from './engine.ts'
import { type Grants, scriptActions, verdicts } from './grants.ts'

export interface ScriptRequest extends ScriptInput {
  readonly routingKey: Bytes
  readonly script: Bytes
  /** `script` is the body or a SHA-1. If the shard lacks the script, the node searches for it. `unknown-sha` marks a failed search. */
  readonly form: 'body' | 'sha' | 'unknown-sha'
  /** Any write command fails. */
  readonly isReadOnly: boolean
  /** An error of the script rejects the whole entry, as ATOMIC requires. */
  readonly isAllOrNothing: boolean
  /** The request has not been sent before, and is not sent again once it has a response. It needs feature level 5. */
  readonly isOnlyCopy?: boolean
  /** The cluster has at least feature level 10 (decimal-cursors.ts). A read cannot find that out by itself. */
  readonly hasShortCursors?: boolean
  /**
   * The positions of cursors that the caller's node has looked up, by ID. A position is empty if no node has it. If this map is present,
   * the shard may request further positions. It needs feature level 11.
   */
  readonly positions?: ReadonlyMap<string, Bytes> | undefined
  /** The outcome must list the undeclared keys that the script reads. It requires `positions` and feature level 14. */
  readonly reportsReads?: boolean
  readonly shardCount: number
  /** Absent: 0. Any other value needs feature level 15. */
  readonly shardEpoch?: number
  /** A random number that identifies the call at its node (outcome.ts). */
  readonly caller: number
  /** Null if the caller may do everything. */
  readonly grants: Grants | null
}

/** The most cursors that a node looks up for one call, each of which costs an attempt. The shard searches its data for further ones. */
export const cursorAttemptsMax = 256

export const noPositions: ReadonlyMap<string, Bytes> = new Map()

const perDoubling = 8_192

const flags = {
  body: 1,
  unknownSha: 2,
  readOnly: 4,
  allOrNothing: 8,
  grants: 16,
  completeGrants: 32,
  onlyCopy: 64,
  shortCursors: 128,
} as const

export function requestArgs(request: ScriptRequest): Bytes[] {
  const { form, grants, keys, positions } = request
  const header = new ByteWriter()
  header.byte(
    (form === 'body' ? flags.body : form === 'unknown-sha' ? flags.unknownSha : 0) |
      (request.isReadOnly ? flags.readOnly : 0) |
      (request.isAllOrNothing ? flags.allOrNothing : 0) |
      (request.isOnlyCopy === true ? flags.onlyCopy : 0) |
      (request.hasShortCursors === true ? flags.shortCursors : 0) |
      (grants === null ? 0 : flags.grants | (grants.isComplete ? flags.completeGrants : 0)),
  )
  header.varint(request.shardCount + perDoubling * (request.shardEpoch ?? 0))
  header.varint(keys.length)
  header.varint(request.caller)
  if (grants !== null) header.varint(grants.list.length)
  for (const { action, verdict, name } of grants?.list ?? []) {
    header.byte(scriptActions.indexOf(action))
    header.byte(verdicts.indexOf(verdict))
    header.sizedLatin1(name)
  }
  if (positions !== undefined) header.varint(positions.size)
  for (const [id, position] of positions ?? noPositions) {
    header.sized(fromUtf8(id))
    header.sized(position)
  }
  if (request.reportsReads === true) header.byte(1)
  return [request.routingKey, header.finish(), request.script, ...keys, ...request.args]
}

export const isOnlyCopy = (args: readonly Bytes[]): boolean => (args[1]![0]! & flags.onlyCopy) !== 0

/** Returns the arguments for sending a request again while its first copy may still arrive. */
export function asFurtherCopy(args: readonly Bytes[]): readonly Bytes[] {
  if (!isOnlyCopy(args)) return args
  const header = Uint8Array.from(args[1]!)
  header[0]! &= ~flags.onlyCopy
  return args.with(1, header)
}

function readPositions(header: ByteReader): ReadonlyMap<string, Bytes> {
  const length = header.count()
  return length === 0
    ? noPositions
    : new Map(Array.from({ length }, () => [toUtf8(header.sized()), header.sized()]))
}

/** Throws Malformed. */
export function readRequest(args: readonly Bytes[]): ScriptRequest {
  const header = new ByteReader(args[1]!)
  const bits = header.byte()
  const has = (flag: number) => (bits & flag) !== 0
  const [shards, keyCount, caller] = [header.varint(), header.varint(), header.varint()]
  const [shardCount, shardEpoch] = [shards % perDoubling, Math.floor(shards / perDoubling)]
  if (shardCount < 2 ** shardEpoch || 3 + keyCount > args.length) throw new Malformed('header of a script')
  const list = Array.from({ length: has(flags.grants) ? header.count() : 0 }, () => {
    const [action, verdict] = [scriptActions[header.byte()], verdicts[header.byte()]]
    if (action === undefined || verdict === undefined) throw new Malformed('grant of a script')
    return { action, verdict, name: toLatin1(header.sized()) }
  })
  const positions = header.isAtEnd ? undefined : readPositions(header)
  const reportsReads = !header.isAtEnd
  if (reportsReads && header.byte() !== 1) throw new Malformed('header of a script')
  header.end()
  return {
    routingKey: args[0]!,
    script: args[2]!,
    keys: args.slice(3, 3 + keyCount),
    args: args.slice(3 + keyCount),
    form: has(flags.body) ? 'body' : has(flags.unknownSha) ? 'unknown-sha' : 'sha',
    isReadOnly: has(flags.readOnly),
    isAllOrNothing: has(flags.allOrNothing),
    hasShortCursors: has(flags.shortCursors),
    positions,
    ...(reportsReads && { reportsReads }),
    shardCount,
    ...(shardEpoch > 0 && { shardEpoch }),
    caller,
    grants: has(flags.grants) ? { list, isComplete: has(flags.completeGrants) } : null,
  }
}
