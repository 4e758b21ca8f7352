/**
 * Rejects the destructive operations that `--forbid` or a `forbid` line of the policy names, whatever the caller's rights and
 * whichever protocol it uses. It lies beneath the access rules, so it also sees the calls that they make for a caller.
 */

import { RoundhouseError } from '../../base/errors.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import { type Call, changedCall } from '../../cluster/node/ports.ts'
import type { Command } from '../../core/commands/command.ts'
import { commands } from '../../core/commands/table.ts'
import type { Guard } from './guard.ts'
import { overriding } from './overriding.ts'
import { allRights, type Restriction } from './rules/rights.ts'
import { scriptAccess, withoutFlush } from './script-access.ts'

const descriptions: Readonly<Record<Restriction, string>> = {
  flush: 'flush a database',
  'delete-stream': 'delete a stream',
  'truncate-stream': 'truncate a stream',
}

const restrictionOfCommand: ReadonlyMap<string, Restriction> = new Map([
  ['FLUSHALL', 'flush'],
  ['FLUSHDB', 'flush'],
  ['STREAM.DROP', 'delete-stream'],
  ['STREAM.TRIM', 'truncate-stream'],
  ['STREAM.COMPACT', 'truncate-stream'],
])

/** What one caller may not do. */
export class Restrictions {
  private readonly ofNode: readonly Restriction[]
  private readonly guard: Guard

  constructor(ofNode: readonly Restriction[], guard: Guard) {
    this.ofNode = ofNode
    this.guard = guard
  }

  get isEmpty(): boolean {
    return this.ofNode.length === 0 && this.guard.rights().forbidden === undefined
  }

  has(restriction: Restriction): boolean {
    return this.ofNode.includes(restriction) || this.guard.rights().forbidden?.includes(restriction) === true
  }

  /** Reports and returns the error for an operation that is forbidden. */
  denial(restriction: Restriction): RoundhouseError {
    const error = new RoundhouseError('DENIED', {
      who: this.guard.caller,
      what: descriptions[restriction],
      needed: this.ofNode.includes(restriction)
        ? `this node was started with --forbid ${restriction}`
        : `the policy forbids ${restriction}`,
    })
    this.guard.onDenied(error)
    return error
  }

  /** Throws DENIED if the operation is forbidden. */
  check(restriction: Restriction): void {
    if (this.has(restriction)) throw this.denial(restriction)
  }

  /** Throws DENIED if the command with this uppercase name is forbidden. */
  checkCommand(name: string): void {
    const restriction = restrictionOfCommand.get(name)
    if (restriction !== undefined) this.check(restriction)
  }
}

export function restrictedService(service: NodeService, restrictions: Restrictions): NodeService {
  const restricted = (call: Call): Call => {
    // A forwarded call was checked by the node that the client called, or is a node's own upkeep.
    if (call.hops > 0 || restrictions.isEmpty) return call
    const command = commands.get(call.command) ?? commands.get(call.command.toUpperCase())
    if (command === undefined) return call
    restrictions.checkCommand(command.name)
    if (call.args.length >= command.arity.min)
      for (const each of command.operations?.(call.args) ?? [])
        restrictions.checkCommand(each.command.toUpperCase())
    if (!runsOthers(command) || !restrictions.has('flush')) return call
    const access = call.access ?? scriptAccess(allRights, call.database ?? 0, () => {})
    return changedCall(call, { access: withoutFlush(access, () => restrictions.denial('flush')) })
  }
  const { streams } = service
  return overriding(service, {
    submit: (call, receiver) => service.submit(restricted(call), receiver),
    streams: overriding(streams, {
      async delete(...args) {
        restrictions.check('delete-stream')
        return streams.delete(...args)
      },
      async truncate(...args) {
        restrictions.check('truncate-stream')
        return streams.truncate(...args)
      },
    }),
  })
}

const runsOthers = ({ keys, operations }: Command) => keys === 'script' || operations !== undefined
