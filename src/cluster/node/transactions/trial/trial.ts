/**
 * A trial runs the procedure of an interactive transaction without applying its commands. The state that it reads may be stale
 * or inconsistent. That is safe, because the result counts only if every leader gives the same replies.
 *
 * A procedure never waits for another node. It gets a guess instead, and runs on only to show what else it needs. All of that is
 * then fetched at once, and the next *pass* starts. The first pass without a guess is the trial's result, so the round trips
 * grow with the depth of the procedure's dependencies, and not with its commands.
 */

import type { RoundhouseError } from '../../../../base/errors.ts'
import { type Bytes, equalBytes, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import { isRejection } from '../../../../core/commands/transactions/piece.ts'
import { limits } from '../../../../core/keyspace/limits.ts'
import { Pass, type TrialPiece } from './pass.ts'
import type { Procedure } from './ports.ts'
import type { TrialScope } from './scope.ts'
import { Sources } from './sources.ts'

export class TrialRun {
  private readonly scope: TrialScope
  private readonly sources: Sources
  private pass: Pass
  /** By command, the passes whose first guess was for a read of a declared key. */
  private readonly declaredMisses = new Map<string, number>()

  /** `holder` is the ID under which the transaction holds locks, if it does. */
  constructor(scope: TrialScope, holder: string | null) {
    this.scope = scope
    this.sources = new Sources(scope, holder)
    this.pass = new Pass(scope, this.sources)
  }

  /** What the last pass did in each shard, up to its first guess. */
  get pieces(): ReadonlyMap<number, TrialPiece> {
    return this.pass.pieces
  }

  /** Returns the procedure's reply or error. Throws if a shard cannot be read or the time is up. */
  async run(procedure: Procedure, declared: readonly Bytes[]): Promise<Reply | RoundhouseError> {
    const { scope, sources } = this
    scope.startTrial()
    for (; ; this.pass = new Pass(scope, sources)) {
      try {
        const reply = await procedure(this.pass)
        // The commit does not validate a pass that has seen a guess.
        if (sources.isExact) return reply
      } catch (error) {
        // A guess can cause any error.
        if (sources.isExact) {
          if (error === this.pass.failure || !isRejection(error)) throw error
          return error
        }
      } finally {
        scope.extendDeadline()
      }
      scope.checkTime()
      this.expectDeclared(declared)
      await sources.fetch()
    }
  }

  /** No guess gets past a loop that compares each declared key with another value, so the same read is made for all of them. */
  private expectDeclared(declared: readonly Bytes[]): void {
    const request = this.sources.firstGuessed
    if (request?.keys?.length !== 1 || request.command.access !== 'read' || request.pair !== null) return
    const { command, args } = request
    if (toLatin1(args[0]!) !== request.keys[0] || !declared.some(key => equalBytes(key, args[0]!))) return
    const misses = (this.declaredMisses.get(command.name) ?? 0) + 1
    this.declaredMisses.set(command.name, misses)
    if (misses !== 2) return
    for (const key of declared)
      if (key.length > 0 && key.length <= limits.keyBytesMax)
        this.sources.expect(this.pass.shardOf(key), {
          ...request,
          args: args.with(0, key),
          keys: [toLatin1(key)],
        })
  }
}
