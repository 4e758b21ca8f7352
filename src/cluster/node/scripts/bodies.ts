/** Moves script bodies between their owner shards and the shards that run them (commands/scripts/store.ts). */
import { LRUCache } from 'lru-cache'
import { hasCode } from '../../../base/errors.ts'
import { type Bytes, copyOf, equalBytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { internalNames } from '../../../core/commands/scripts/run.ts'
import type { Evaluation } from '../../../core/commands/scripts/scripts.ts'
import { type ScriptSource, sourceOf } from '../../../core/commands/scripts/source.ts'
import { Component } from '../part.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import type { CallOrder } from '../routing/call-order.ts'

/** The default size of each of the two caches: of the bodies that run across shards, and of the shards that have a script. */
const defaultCacheBytes = 4 * 1024 * 1024
const knownEntryBytes = 200
const confirmedMax = 1_000
/**
 * After its owner shard has confirmed a script, a node assumes for this long that it is still stored. SCRIPT FLUSH
 * outwaits that.
 */
export const confirmationMs = 200
const evaluated = fromLatin1('evaluated')

export interface BodiesOptions {
  readonly execute: (call: Call) => Promise<CallResult>
  readonly clock: Clock
  readonly cacheBytes?: number | undefined
}

export class ScriptBodies extends Component<BodiesOptions> {
  private readonly cacheBytes = this.options.cacheBytes ?? defaultCacheBytes
  /** When the confirmation of each script ends, on the monotonic clock. */
  private confirmed: LRUCache<string, number> | null = null
  /** The scripts that each shard was seen to have. It is only a hint: a shard reports a script that it lacks. */
  private known: LRUCache<string, true> | null = null
  /** The bodies that a connection has sent to a shard. Its later calls arrive there after them. */
  private readonly sent = new WeakMap<CallOrder, Set<string>>()
  /** The bodies of the EVAL calls in flight. A pipelined EVALSHA may need one before its owner shard has it. */
  private readonly inFlight = new Map<
    string,
    { readonly body: Bytes; readonly arrival: number; calls: number }
  >()
  /** The number of bodies that have entered `inFlight`. */
  arrivals = 0
  private sources: LRUCache<string, ScriptSource> | null = null

  isAt(shard: number, sha: string, order: CallOrder | undefined): boolean {
    const id = shard + sha
    return this.known?.get(id) === true || (order !== undefined && this.sent.get(order)?.has(id) === true)
  }

  noteAt(shard: number, sha: string): void {
    this.known ??= new LRUCache({ max: Math.max(1, Math.floor(this.cacheBytes / knownEntryBytes)) })
    this.known.set(shard + sha, true)
  }

  forgetAll(): void {
    this.known = this.confirmed = null
  }

  /** Notes that a call brings the script to the shard. Call the result when it has ended. */
  bring(shard: number, sha: string, body: Bytes | null, order: CallOrder | undefined): () => void {
    const sent = order === undefined ? null : (this.sent.get(order) ?? new Set<string>())
    if (order !== undefined) this.sent.set(order, sent!.add(shard + sha))
    const release = body === null ? null : this.hold(sha, body)
    return () => {
      sent?.delete(shard + sha)
      release?.()
    }
  }

  private hold(sha: string, body: Bytes): () => void {
    const held = this.inFlight.get(sha) ?? { body, arrival: ++this.arrivals, calls: 0 }
    if (held.calls++ === 0) this.inFlight.set(sha, held)
    return () => {
      if (--held.calls === 0) this.inFlight.delete(sha)
    }
  }

  /**
   * Returns a script for a run on this node, or null if it is not stored, and stores the body of an EVAL. It asks the
   * script's owner shard even if the body is cached, because another node may have flushed the scripts.
   */
  async source({ sha, body }: Evaluation, timeoutMs: number): Promise<ScriptSource | null> {
    if (body !== null) {
      const release = this.hold(sha, body)
      try {
        if (!(await this.isStored(sha, timeoutMs))) await this.store(sha, body, timeoutMs)
      } finally {
        release()
      }
      return this.cached(sha, body)
    }
    const known = this.inFlight.has(sha) ? undefined : this.sources?.get(sha)
    if (known !== undefined) return (await this.isStored(sha, timeoutMs)) ? known : null
    const fetched = await this.fetch(sha, timeoutMs)
    return fetched && this.cached(sha, fetched)
  }

  private async isStored(sha: string, timeoutMs: number): Promise<boolean> {
    this.confirmed ??= new LRUCache({ max: confirmedMax })
    const { confirmed } = this
    // The confirmation counts from before the read, so it ends in time even if the reply is delayed.
    const sentMs = this.options.clock.now()
    if (sentMs < (confirmed.get(sha) ?? Number.NEGATIVE_INFINITY)) return true
    const { reply } = await this.options.execute(plainCall(internalNames.has, [fromLatin1(sha)], timeoutMs))
    const isStored = reply.kind === 'count' && reply.count === 1
    if (isStored) confirmed.set(sha, sentMs + confirmationMs)
    return isStored
  }

  private cached(sha: string, body: Bytes): ScriptSource {
    this.sources ??= new LRUCache({
      maxSize: Math.max(1, this.cacheBytes),
      sizeCalculation: each => each.body().length + 512,
    })
    const known = this.sources.get(sha)
    if (known !== undefined && equalBytes(known.body(), body)) return known
    // The copy retains neither the buffer of a connection nor, as `Buffer.from` would, 8 KiB of Node's pool.
    const source = sourceOf(copyOf(body, 0, body.length))
    this.sources.set(sha, source)
    return source
  }

  /**
   * Resolves with null if the script is not stored. `arrivals` is the value of that field when the call started, because it must
   * not get the body of an EVAL behind it.
   */
  async fetch(sha: string, timeoutMs: number, arrivals = this.arrivals): Promise<Bytes | null> {
    const held = this.inFlight.get(sha)
    if (held !== undefined && held.arrival <= arrivals) return held.body
    const { reply } = await this.options.execute(plainCall(internalNames.get, [fromLatin1(sha)], timeoutMs))
    return reply.kind === 'value' ? reply.value : null
  }

  /**
   * Stores the script in a shard, by default its owner shard, and resolves with whether that worked. A failure must not
   * fail the call that ran the script; a later EVALSHA returns NOSCRIPT instead.
   */
  async store(sha: string, body: Bytes, timeoutMs: number, shard: number | null = null): Promise<boolean> {
    try {
      await this.options.execute({
        ...plainCall(internalNames.put, [fromLatin1(sha), body, evaluated], timeoutMs),
        shard,
      })
      return true
    } catch (error) {
      if (!hasCode(error)) throw error
      return false
    }
  }
}
