import { type Sharding, slotsOfShard, tagOfSlot } from '../../../base/api/slot.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromUtf8 } from '../../../base/lib/bytes.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import type { ProducerCommand } from '../../../core/commands/producers/producers.ts'
import { atomic, atomicArgs } from '../../../core/commands/server/atomic.ts'
import { Component } from '../part.ts'
import { type CallResult, type CallTarget, runCommand } from '../ports.ts'
import { requireSharding } from '../require.ts'
import type { CallGate } from '../routing/call-gate.ts'
import type { NodeContext } from '../routing/context.ts'

export interface CallOptions extends Pick<NodeContext, 'sharding' | 'timeoutMsMax'> {
  readonly router: CallTarget & { readonly gate: Pick<CallGate, 'keepCount'> }
}

export const keyOfSlot = (slot: number): Bytes => fromUtf8(`{${tagOfSlot(slot)}}`)

/** Sends the commands of Kafka's transactions to their shards. */
export class ProducerCalls extends Component<CallOptions> {
  readonly sharding = (): Sharding => requireSharding(this.options)

  keyOfShard(shard: number): Bytes {
    return keyOfSlot(slotsOfShard(shard, this.sharding().shardCount).from)
  }

  async run<Request, Result>(
    command: ProducerCommand<Request, Result>,
    key: Bytes,
    request: Request,
  ): Promise<Result> {
    return resultOf(command, await this.execute(command.operation(key, request)))
  }

  /**
   * Runs the operations as one transaction. Each round of the commit gets the time of a whole call, and so does the wait for an earlier
   * attempt. In an overloaded cluster, producers would otherwise keep repeating transactions that run out of time after PREPARE.
   */
  atomically(key: Bytes, operationsFor: (shardCount: number) => readonly Operation[]): Promise<CallResult> {
    const extraMs = 2 * this.options.timeoutMsMax
    return this.options.router.gate.keepCount(() =>
      runCommand(this.options, atomic.name, atomicArgs(key, operationsFor(this.sharding().shardCount)), {
        extraMs,
      }),
    )
  }

  execute({ command, args }: Operation): Promise<CallResult> {
    return runCommand(this.options, command, args)
  }
}

export function resultOf<Result>(command: ProducerCommand<never, Result>, { reply }: CallResult): Result {
  assert(reply.kind === 'value', 'a command of Kafka transactions returned no JSON')
  return command.decode(reply.value)
}
