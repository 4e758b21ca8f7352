/** What the workloads of transactions share: building calls, reading replies, and reporting. */

import type { ErrorCode } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import { atomicArgs, repliesOf } from '../../../src/core/commands/server/atomic.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { type Argument, type Client, inDatabase, itemsOf, type Outcome } from '../client.ts'
import type { SimCluster } from '../sim-cluster.ts'
import type { CoordinatorFaults } from './coordinators.ts'

export type Operation = readonly [command: string, ...args: Argument[]]

export const oneOf = <T>(random: Prng, from: readonly T[]): T => from[random.below(from.length)]!

/** The values in the reply of MGET or LRANGE. */
export const valuesOf = (reply: Reply) => itemsOf(reply).map(({ key, value }) => value ?? key)

const isRead = ([command]: Operation) => commands.get(command)!.access === 'read'
const bytesOf = (arg: Argument) => (typeof arg === 'string' ? fromUtf8(arg) : arg)

export class Calls {
  readonly cluster: SimCluster
  readonly coordinators: CoordinatorFaults
  readonly database: number
  readonly violated: (text: string) => void

  constructor(
    cluster: SimCluster,
    coordinators: CoordinatorFaults,
    database: number,
    violated: (text: string) => void,
  ) {
    this.database = database
    this.cluster = cluster
    this.coordinators = coordinators
    this.violated = database === 0 ? violated : text => violated(`database ${database}: ${text}`)
  }

  /** A rejection that is not `expected` is a violation. In particular, no client may see LOCKED or CONFLICT. */
  async one(client: Client, operation: Operation, ...expected: ErrorCode[]): Promise<Outcome> {
    const [command, ...args] = operation
    const outcome = await this.send(client, command, args, isRead(operation))
    return this.checked(command, outcome, expected)
  }

  /** Sends the operations as ATOMIC or EXEC. The replies are empty unless the call is done. */
  async together(
    client: Client,
    operations: readonly Operation[],
    { isAtomic = client.random.next() < 0.5, expected = [] as ErrorCode[] } = {},
  ): Promise<Outcome & { readonly replies: readonly Reply[] }> {
    const command = isAtomic ? 'ATOMIC' : 'KEY.EXEC'
    const encoded = operations.map(([command, ...args]) => ({ command, args: args.map(bytesOf) }))
    const args = atomicArgs(encoded[0]!.args[0]!, encoded)
    // A session need not repeat the replies of a transaction that only reads.
    const outcome = await this.send(client, command, args, operations.every(isRead))
    this.checked(`${command} ${operations.map(([name]) => name).join(' ')}`, outcome, expected)
    return { ...outcome, replies: outcome.kind === 'done' ? repliesOf(outcome.reply) : [] }
  }

  /** Returns a guard that fails if the key changes from now on, or null if no node responds. */
  async guardOf(client: Client, key: string): Promise<Operation | null> {
    const revision = await this.one(client, ['KEY.REVISION', key])
    const token =
      revision.kind === 'done' && revision.text === '0'
        ? await this.one(client, ['KEY.WATCH', key])
        : revision
    return token.kind === 'done' ? ['KEY.GUARD', key, token.text!] : null
  }

  pause(ms: number): Promise<void> {
    return new Promise(resolve => this.cluster.world.at(ms, resolve))
  }

  private send(
    client: Client,
    command: string,
    args: readonly Argument[],
    isRead: boolean,
  ): Promise<Outcome> {
    const name = inDatabase(this.database, command)
    return isRead ? client.read(name, args) : client.write(name, args)
  }

  private checked(description: string, outcome: Outcome, expected: readonly string[]): Outcome {
    const error = outcome.kind === 'rejected' ? outcome.error : null
    if (error !== null && !error.code.startsWith('SESSION_') && !expected.includes(error.code))
      this.violated(`${description}: ${error.message}`)
    return outcome
  }
}
