/**
 * The replies that a trial has fetched from the leader of a shard. A reply depends on its command and on the trial's earlier
 * writes to the same keys, so those identify it in a later pass, whatever else that pass does differently.
 */

import { type Bytes, toLatin1 } from '../../../../base/lib/bytes.ts'
import { sha256 } from '../../../../base/lib/digest.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import {
  encodeReplies,
  isWriting,
  type PieceOperation,
} from '../../../../core/commands/transactions/piece.ts'
import { trialLimits } from './limits.ts'
import type { PieceHeader, ShardRequest, Tried } from './ports.ts'

export interface Lookup {
  /** Its position is unique in the shard. */
  readonly operation: PieceOperation
  readonly keys: ShardRequest['keys']
  readonly isWrite: boolean
  /** Null until the leader has replied. */
  tried: Tried | null
}

const unhashedBytesMax = 256

export class RemoteShard {
  readonly header: PieceHeader
  /** The lookups of this pass in order, and those of the previous one. */
  private current = new Map<string, Lookup>()
  private previous = new Map<string, Lookup>()
  /** Replies to reads that no pass has made yet. */
  private readonly expected = new Map<string, Lookup>()
  /** The position of each key's last write in this pass. Any other key has `baseVersion`. */
  private readonly versions = new Map<string, number>()
  private baseVersion = 0
  private positions = 0

  constructor(header: PieceHeader) {
    this.header = header
  }

  rewind(): void {
    this.previous = this.current
    this.current = new Map()
    this.versions.clear()
    this.baseVersion = 0
  }

  /** With `isExpected`, the reply is kept even if the next pass does not ask for it. */
  lookUp({ command, args, keys, pair }: ShardRequest, isExpected = false): Lookup {
    const { versions } = this
    const history =
      keys === null
        ? [this.baseVersion, ...versions.values()]
        : keys.map(key => versions.get(key) ?? this.baseVersion)
    const paired = pair === null ? '' : textOf(pair.command, pair.args)
    const id = `${history} ${textOf(command.name, args)} ${paired}`
    const lookup = this.current.get(id) ??
      this.previous.get(id) ??
      this.expected.get(id) ?? {
        operation: { command: command.name, args, position: ++this.positions },
        keys,
        isWrite: isWriting(command),
        tried: null,
      }
    this.current.set(id, lookup)
    if (isExpected) this.expected.set(id, lookup)
    // A draw gives another reply each time.
    if (!lookup.isWrite && command.draws === undefined) return lookup
    if (keys === null) {
      versions.clear()
      this.baseVersion = lookup.operation.position
    } else for (const key of keys) versions.set(key, lookup.operation.position)
    return lookup
  }

  /**
   * Returns the first lookups without a reply, in order, and the writes that they depend on, because the leader keeps no state
   * for a trial. None is skipped, so a value is never older than the revision that is paired with it.
   */
  missing(countMax: number): Lookup[] {
    const earlier: Lookup[] = []
    let count = 0
    let bytes = 0
    for (const lookup of this.current.values()) {
      if (count > 0 && (lookup.tried === null || lookup.isWrite))
        for (const { length } of lookup.operation.args) bytes += length + 2
      if (count === countMax || bytes > trialLimits.fetchedBytesMax) break
      if (lookup.tried === null) count++
      earlier.push(lookup)
    }
    if (count === 0) return []
    const wanted = new Set<string>()
    let wantsAll = false
    const isNeeded = ({ tried, isWrite, keys }: Lookup) => {
      if (tried !== null && !(isWrite && (wantsAll || (keys?.some(key => wanted.has(key)) ?? true))))
        return false
      wantsAll ||= keys === null
      for (const key of keys ?? []) wanted.add(key)
      return true
    }
    return earlier.reverse().filter(isNeeded).reverse()
  }

  /** A reply never changes, or the passes might not converge. `operations` are those that ran, with their drawn names. */
  store(lookups: readonly Lookup[], operations: readonly PieceOperation[], replies: readonly Reply[]): void {
    for (const [i, lookup] of lookups.entries())
      lookup.tried ??= {
        operation: operations[i]!,
        reply: replies[i]!,
        encoded: encodeReplies([replies[i]!]),
        revisionMax: Number.POSITIVE_INFINITY,
      }
  }
}

function textOf(command: string, args: readonly Bytes[]): string {
  let text = command
  for (const arg of args) text += ` ${arg.length} ${toLatin1(arg)}`
  return text.length > unhashedBytesMax ? `#${sha256(text)}` : text
}
