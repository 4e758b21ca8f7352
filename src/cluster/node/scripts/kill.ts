/** SCRIPT KILL. A client cannot know which node runs its script, so the command reaches all of them. */

import { outcomeUnknown, RoundhouseError } from '../../../base/errors.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import { callPeer } from '../peer-methods.ts'
import type { CallResult } from '../ports.ts'
import type { OtherNodes } from '../routing/context.ts'
import type { ScriptThreads } from './ports.ts'

const requestTimeoutMs = 2_000

interface ScriptKillOptions extends OtherNodes {
  readonly threads: Pick<ScriptThreads, 'killScripts'> | undefined
}

export class ScriptKill {
  private readonly options: ScriptKillOptions

  constructor(options: ScriptKillOptions) {
    this.options = options
  }

  killLocally(): number {
    return this.options.threads?.killScripts() ?? 0
  }

  /** Rejects with NOTBUSY only if every node has reported that it runs no script. */
  async killEverywhere(): Promise<CallResult> {
    const { peers, others } = this.options
    const own = this.killLocally()
    const results = await Promise.allSettled(
      others().map(address => callPeer(peers, address, 'kill-scripts', {}, requestTimeoutMs)),
    )
    if (own > 0 || results.some(each => each.status === 'fulfilled' && each.value.killed > 0))
      return { reply: done, revision: 0, lagMs: 0 }
    if (results.some(each => each.status === 'rejected'))
      throw outcomeUnknown('a node did not respond to SCRIPT KILL')
    throw new RoundhouseError('SCRIPT_ERROR', { text: 'NOTBUSY No scripts in execution right now.' })
  }
}
