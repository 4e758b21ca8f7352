/** The node's sessions for reads in bundles (bundle.ts). */
import { originOf, Sessions, sessionId } from '../../../base/api/sessions.ts'
import { isRead } from './bundle.ts'
import type { ShardContext } from './context.ts'
import type { LocatedCall } from './located-call.ts'

export interface ReadSessionsOptions extends Pick<ShardContext, 'nodeId' | 'clock' | 'random'> {
  /** The cluster time in ms since 1970, or 0 while it is unknown. */
  readonly timeMs?: () => number
}

export class ReadSessions {
  private readonly sessions: Sessions

  constructor({ nodeId, clock, random, timeMs }: ReadSessionsOptions) {
    const newId = (atMs: number) => {
      const chance = Buffer.concat([originOf(`reads of ${nodeId}`)], 10)
      chance.writeUIntBE(random.below(2 ** 40), 5, 5)
      return sessionId(atMs, chance)
    }
    this.sessions = new Sessions(() => timeMs?.() || clock.wall(), undefined, newId)
  }

  /** Gives each read of the bundle its session. If too many reads are pending, it ends the bundle in front of one. */
  assign(bundle: LocatedCall[]): void {
    for (const [i, located] of bundle.entries()) {
      if (!isRead(located)) continue
      located.sequence ??= this.sessions.take()
      if (located.sequence === null) {
        bundle.length = Math.max(1, i)
        return
      }
      const { id, sequence } = located.sequence
      located.readSession = { id, sequence, ackedBelow: located.sequence.ackedBelow() }
    }
  }
}

/** Must be called once no bundle will be sent with the read again. */
export function endReadSession(located: LocatedCall): void {
  located.sequence?.settle()
  located.sequence = located.readSession = null
}
