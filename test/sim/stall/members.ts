/** Members of consumer groups that behave as clients do: each has one request in flight, and waits for as long as its node does. */

import { execute } from '../../../src/cluster/node/ports.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import type {
  JoinRequest,
  JoinResult,
  Outcome,
  SyncResult,
} from '../../../src/core/keyspace/groups/kafka/messages.ts'
import { readMembership } from '../../core/commands/membership.ts'
import { itemsOf, textOf } from '../client.ts'
import { callOf } from '../scripted-calls.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'

const pollMs = 250
const stream = 1

export interface MemberOptions {
  readonly cluster: SimCluster
  readonly coordinator: SimMachine
  readonly group: string
  readonly id: string
  readonly sessionMs: number
}

export abstract class Member {
  readonly options: MemberOptions
  /** Why it has stopped by itself, or null. In a cluster without faults, any reason is a violation. */
  failure: string | null = null
  protected isAlive = true

  constructor(options: MemberOptions) {
    this.options = options
  }

  start(): void {
    this.run().catch((error: Error) => {
      this.failure = `${this.options.id} of the group ${this.options.group}: ${error.message}`
    })
  }

  /** It stops without leaving its group. */
  crash(): void {
    this.isAlive = false
  }

  protected abstract run(): Promise<void>

  protected async call(command: string, ...args: readonly string[]): Promise<Reply> {
    const { coordinator, group } = this.options
    if (!this.isAlive) await new Promise(() => {})
    return (await execute(coordinator.node!, callOf(command, group, ...args))).reply
  }

  protected pause(ms = this.options.sessionMs / 3): Promise<void> {
    return new Promise(resolve => this.options.cluster.world.at(ms, resolve))
  }
}

export class NativeMember extends Member {
  protected async run(): Promise<void> {
    const { id, sessionMs } = this.options
    let reply = await this.call('GROUP.JOIN', id, String(sessionMs), 'sticky', String(stream), '4')
    for (;;) {
      const { generation } = readMembership(itemsOf(reply).map(({ key, value }) => [key ?? '', value ?? '']))
      await this.pause()
      reply = await this.call('GROUP.HEARTBEAT', id, String(generation))
    }
  }
}

export class KafkaMember extends Member {
  private generation = -1

  protected async run(): Promise<void> {
    for (let admission: JoinRequest['admission'] = 'new'; ; admission = 'known') {
      if (!(await this.rebalance(admission))) continue
      do await this.pause()
      while ((await this.request<Outcome>('HEARTBEAT')).kind === 'done')
    }
  }

  /** Returns false if the next rebalance has begun. */
  private async rebalance(admission: JoinRequest['admission']): Promise<boolean> {
    const { sessionMs } = this.options
    const request: Omit<JoinRequest, 'member' | 'instance'> = {
      admission,
      clientId: '',
      host: '',
      sessionMs,
      rebalanceMs: 2 * sessionMs,
      delayMs: 200,
      protocolType: 'consumer',
      protocols: [{ name: 'range', metadata: '' }],
      reads: [{ stream, partitions: 4 }],
      allowed: [],
    }
    await this.request('JOIN', request)
    const joined = await this.poll<JoinResult>('JOINED')
    if (joined.kind !== 'joined') return false
    this.generation = joined.generation
    await this.request('SYNC', { assignments: [] })
    return (await this.poll<SyncResult>('ASSIGNMENT')).kind === 'assigned'
  }

  /** Like a coordinator, it sends the heartbeat of no member, which applies the group's deadlines. */
  private async poll<Result extends { readonly kind: string }>(name: string): Promise<Result> {
    for (;;) {
      const result = await this.request<Result>(name)
      if (result.kind !== 'waiting') return result
      await this.pause(pollMs)
      await this.send('HEARTBEAT', { member: '' })
    }
  }

  /** Throws any rejection but that of a rebalance. */
  private async request<Result>(name: string, fields: object = {}): Promise<Result> {
    const result = await this.send(name, fields)
    if (result.error !== undefined && result.error !== 'REBALANCE_IN_PROGRESS') throw new Error(result.error)
    return result as Result
  }

  private async send(name: string, fields: object): Promise<{ readonly error?: string }> {
    const { id: member, coordinator } = this.options
    const { generation } = this
    const request = {
      member,
      instance: null,
      generation,
      receivedMs: coordinator.node!.status().timeMs,
      ...fields,
    }
    return JSON.parse(textOf(await this.call(`GROUP.KAFKA.${name}`, JSON.stringify(request)))!)
  }
}
