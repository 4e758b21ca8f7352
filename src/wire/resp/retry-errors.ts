/**
 * Some clients, such as go-redis and redis-py, send a whole pipeline again after one error that invites a retry. That would repeat the
 * pipeline's other writes. Such an error therefore gets the prefix `ERR`, which clients do not retry, unless the other commands in flight
 * certainly write nothing.
 */

import type { RedisRequest } from './ports.ts'

export const invitesRetry = (text: string): boolean => /^(CLUSTERDOWN|LOADING|TRYAGAIN) /.test(text)

/** The commands of this protocol itself that pop, publish or run a transaction. */
const ownWrites = /^(EXEC|S?PUBLISH|B[A-Z]+)$/

export const mayChangeData = ({ name, known }: RedisRequest): boolean =>
  known?.command?.access === 'write' || (known?.isOwn === true && ownWrites.test(name))

/** Counts the commands that a connection has received since the last moment at which all its commands had replies. */
export class CommandsInFlight {
  private unstarted = 0
  private unanswered = 0
  /** The commands that may write, and have not failed with an error that invites a retry. */
  private writes = 0

  noteReceived(): void {
    if (this.unanswered++ === 0) this.writes = 0
    this.unstarted++
  }

  noteStarted(mayWrite: boolean): void {
    this.unstarted--
    if (mayWrite) this.writes++
  }

  /** `isUnappliedWrite` is true if the command was counted as a possible write, but has had no effect. */
  noteAnswered(isUnappliedWrite: boolean): void {
    this.unanswered--
    if (isUnappliedWrite) this.writes--
  }

  get unstartedCount(): number {
    return this.unstarted
  }

  /** Whether repeating all of them could repeat a write. */
  get mayWrite(): boolean {
    return this.writes + this.unstarted > 0
  }
}
