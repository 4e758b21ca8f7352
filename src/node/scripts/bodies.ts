/** Moves script bodies between their home shards and the shards that run them (commands/scripts/store.ts). */
import { LRUCache } from 'lru-cache'
import { internalNames } from '../../commands/scripts/run.ts'
import { hasCode } from '../../errors.ts'
import { type Bytes, fromLatin1 } from '../../lib/bytes.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import type { CallOrder } from '../routing/call-order.ts'

/** Pairs of a shard and a script. */
const knownMax = 20_000
const evaluated = fromLatin1('evaluated')

export class ScriptBodies {
  private readonly execute: (call: Call) => Promise<CallResult>
  /** The scripts that each shard was seen to have. It is only a hint: a shard reports a script that it lacks. */
  private known: LRUCache<string, true> | null = null
  /** The bodies that a connection has sent to a shard. Its later calls arrive there after them. */
  private readonly sent = new WeakMap<CallOrder, Set<string>>()
  /** The bodies of the EVAL calls in flight. A pipelined EVALSHA may need one before its home shard has it. */
  private readonly inFlight = new Map<string, { readonly body: Bytes; calls: number }>()

  constructor(execute: (call: Call) => Promise<CallResult>) {
    this.execute = execute
  }

  isAt(shard: number, sha: string, order: CallOrder | undefined): boolean {
    const id = shard + sha
    return this.known?.get(id) === true || (order !== undefined && this.sent.get(order)?.has(id) === true)
  }

  noteAt(shard: number, sha: string): void {
    this.known ??= new LRUCache({ max: knownMax })
    this.known.set(shard + sha, true)
  }

  forgetAll(): void {
    this.known = null
  }

  /** Notes that a call brings the script to the shard. Call the result when it has ended. */
  bring(shard: number, sha: string, body: Bytes | null, order: CallOrder | undefined): () => void {
    const sent = order === undefined ? null : (this.sent.get(order) ?? new Set<string>())
    if (order !== undefined) this.sent.set(order, sent!.add(shard + sha))
    const held = body === null ? null : (this.inFlight.get(sha) ?? { body, calls: 0 })
    if (held !== null && held.calls++ === 0) this.inFlight.set(sha, held)
    return () => {
      sent?.delete(shard + sha)
      if (held !== null && --held.calls === 0) this.inFlight.delete(sha)
    }
  }

  /** Resolves with null if the script is not stored. */
  async fetch(sha: string, timeoutMs: number): Promise<Bytes | null> {
    const held = this.inFlight.get(sha)
    if (held !== undefined) return held.body
    const { reply } = await this.execute(plainCall(internalNames.get, [fromLatin1(sha)], timeoutMs))
    return reply.kind === 'value' ? reply.value : null
  }

  /**
   * Stores the script in a shard, by default its home, and resolves with whether that worked. A failure must not fail the
   * call that ran the script; a later EVALSHA returns NOSCRIPT instead.
   */
  async store(sha: string, body: Bytes, timeoutMs: number, shard: number | null = null): Promise<boolean> {
    try {
      await this.execute({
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
