/**
 * A call on keys of several shards is in no shard's queue (core/call-queue.ts), so nothing else orders it. A pipeline is therefore
 * sent in stages, each after the previous one has settled. A call starts a new stage only if it shares a key with the current one,
 * and that key is both written and used by a call on several shards.
 */
import type { CallSpec, EngineReply } from '../core/call.ts'
import type { Engine } from '../core/engine.ts'
import { executeCommand } from '../pubsub/execute.ts'

export class PipelineStages {
  private readonly engine: Engine
  /** How the current stage uses each of its keys. */
  private readonly uses = new Map<string, { readonly isWrite: boolean; readonly isSpread: boolean }>()
  private readonly replies: Promise<EngineReply>[] = []
  private previous: Promise<unknown> | null = null

  constructor(engine: Engine) {
    this.engine = engine
  }

  execute(call: CallSpec): Promise<EngineReply> {
    if (!this.join(call)) {
      this.previous = Promise.allSettled(this.replies.splice(0))
      this.uses.clear()
      this.join(call)
    }
    const send = () => executeCommand(this.engine, call)
    const reply = this.previous === null ? send() : this.previous.then(send)
    this.replies.push(reply)
    return reply
  }

  /** Returns false if the call conflicts with the current stage. */
  private join(call: CallSpec): boolean {
    const hasNoShard = call.keys.length > 1 && this.engine.shardOf(call) === null
    for (const key of new Set(call.keys.map(each => each.toString('latin1')))) {
      const earlier = this.uses.get(key)
      const isWrite = call.access === 'write' || earlier?.isWrite === true
      const isSpread = hasNoShard || earlier?.isSpread === true
      if (earlier !== undefined && isWrite && isSpread) return false
      this.uses.set(key, { isWrite, isSpread })
    }
    return true
  }
}
