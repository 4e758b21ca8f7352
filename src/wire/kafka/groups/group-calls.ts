/** Sends the commands of one request to a group's shard. The coordinator has no state that outlives a request. */

import { Sessions } from '../../../base/api/sessions.ts'
import { hasCode } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { extended } from '../../../base/lib/extended.ts'
import { changedCall, execute, plainCall, type Session } from '../../../cluster/node/ports.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { isMemberId } from '../../../core/commands/groups/kafka/requests.ts'
import { checkGroup } from '../../../core/commands/shared/groups.ts'
import type {
  Identity,
  NeedsRights,
  Rejected,
  Waiting,
} from '../../../core/keyspace/groups/kafka/messages.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { ProtocolOptions } from '../../shared/options.ts'
import type { ConcurrencyClass } from '../../shared/pipeline.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'

/** A waiting request polls, because a timeout or a request at another node can end its wait. */
const pollMs = { min: 20, max: 250 } as const

/** The node's status is too expensive to build for each request, so its time is extrapolated for this long. */
const timeAgeMsMax = 1_000

/** The group's streams can change between two attempts to prove the rights to them. */
const joinAttemptsMax = 4

interface NodeState {
  readonly sessions: Sessions
  /** When the time of `sessions` was set, on the monotonic clock. */
  timeSetMs: number
  /** Ends the pauses of the waiting requests, by group. Each connection has at most one. */
  readonly waiters: Map<string, Set<() => void>>
}

const nodeStates = new WeakMap<ProtocolOptions, NodeState>()

/**
 * A consumer that commits after every record can have thousands of commits in front of its next heartbeat. One Raft round for
 * each would outlast its session, so these requests overlap.
 */
export const memberClass: ConcurrencyClass = { group: 'member', returnsData: false }

export class GroupCalls {
  readonly groupId: string
  private readonly context: RequestContext
  private readonly group: Bytes
  private readonly node: NodeState

  /** Throws KafkaError. */
  constructor(context: RequestContext, groupId: string) {
    this.context = context
    this.groupId = groupId
    this.group = groupOf(groupId)
    const { options } = context
    this.node = nodeStates.get(options) ?? {
      sessions: new Sessions(),
      timeSetMs: -Infinity,
      waiters: new Map(),
    }
    nodeStates.set(options, this.node)
    if (options.clock.now() < this.node.timeSetMs + timeAgeMsMax) return
    this.node.sessions.time.set(options.node.status().timeMs)
    this.node.timeSetMs = options.clock.now()
  }

  get clusterMs(): number {
    return this.node.sessions.time.now()
  }

  /** For a read, or a write that may be repeated. */
  async call<Result>(command: string, request?: object): Promise<Result> {
    return jsonOf(await this.execute(command, request, null))
  }

  async write<Result>(command: string, request: object): Promise<Result> {
    return jsonOf(await this.writeOnce(command, request))
  }

  /** A write that may need the rights to the group's other streams, which it then repeats with them in `allowed`. */
  async join<Result extends { readonly kind: string }>(command: string, request: object): Promise<Result> {
    let allowed: readonly number[] = []
    let isOutdated = false
    try {
      for (let attempt = 0; attempt < joinAttemptsMax; attempt++) {
        await this.context.connection.rejectIfAbandoned()
        const result = await this.write<Result | NeedsRights>(command, { ...request, allowed })
        if (!('streams' in result)) return result
        allowed = [...allowed, ...result.streams]
        isOutdated = result.isOutdated === true
      }
    } catch (error) {
      // A denial is fatal for the client, but this one may end with the rebalance.
      if (!(isOutdated && hasCode(error, 'DENIED'))) throw error
    }
    throw new KafkaError('COORDINATOR_LOAD_IN_PROGRESS', 'the subscriptions of the group are changing')
  }

  /**
   * A session lets the router repeat the write at a new leader, so that the client does not notice an election. It also keeps
   * a delayed copy of a commit from replacing a later commit.
   */
  async writeOnce(command: string, request?: object): Promise<Reply> {
    const { sessions } = this.node
    const taken = sessions.take()
    try {
      const session = taken && { id: taken.id, sequence: taken.sequence, ackedBelow: taken.ackedBelow() }
      return await this.execute(command, request, session)
    } finally {
      taken?.settle()
    }
  }

  /** Repeats the read until it has a result. The group's deadlines limit the wait. Throws KafkaError. */
  async waitFor<Result extends { readonly kind: string }>(
    command: string,
    request: object,
  ): Promise<Exclude<Result, Waiting | Rejected>> {
    const { closedSignal, interruptSignal } = this.context.connection
    let appliedMs = 0
    for (let pauseMs: number = pollMs.min; ; pauseMs = Math.min(2 * pauseMs, pollMs.max)) {
      const result = await this.call<Result>(command, request)
      if (result.kind !== 'waiting') {
        // The members of a group usually share their coordinator, and their waits end together.
        this.wakeWaiters()
        return accepted(result) as Exclude<Result, Waiting | Rejected>
      }
      const { dueMs = Infinity } = result as unknown as Waiting
      const leftMs = dueMs - this.clusterMs
      // The heartbeat of no member only applies the deadline.
      if (leftMs <= 0)
        await this.call('GROUP.KAFKA.HEARTBEAT', { member: '', instance: null, generation: -1 })
      if (leftMs > 0) await this.pause(Math.min(pauseMs, leftMs))
      // The leader's clock may be behind this node's, so a deadline that is still there is not retried at once.
      else if (dueMs === appliedMs) await this.pause(pauseMs)
      else appliedMs = dueMs
      if (closedSignal.aborted || interruptSignal.aborted)
        throw new KafkaError('NOT_COORDINATOR', 'the connection is closing')
    }
  }

  wakeWaiters(): void {
    for (const wake of this.node.waiters.get(this.groupId) ?? []) wake()
  }

  private pause(ms: number): Promise<void> {
    const { groupId } = this
    const { waiters } = this.node
    const ofGroup = waiters.get(groupId) ?? new Set()
    waiters.set(groupId, ofGroup)
    return new Promise(resolve => {
      const wake = () => {
        cancel()
        ofGroup.delete(wake)
        if (ofGroup.size === 0) waiters.delete(groupId)
        resolve()
      }
      const cancel = this.context.options.clock.after(ms, wake)
      ofGroup.add(wake)
    })
  }

  private async execute(
    command: string,
    request: object | undefined,
    session: Session | null,
  ): Promise<Reply> {
    const { service, options, connection } = this.context
    // The group learns from this how long its shard has kept the request waiting.
    const receivedMs = Math.floor(this.clusterMs)
    const args = [this.group]
    if (request !== undefined) args.push(fromUtf8(JSON.stringify(extended(request, { receivedMs }))))
    const call = plainCall(command, args, options.messageTimeoutMs, session, connection.newTrace())
    // The order keeps overlapping commits in sequence, and lets them share an entry.
    return (await execute(service, session === null ? call : changedCall(call, { order: connection.order })))
      .reply
  }
}

/** Throws KafkaError unless a group can have this name. */
export function groupOf(groupId: string): Bytes {
  const group = fromUtf8(groupId)
  try {
    checkGroup({ name: 'a group request' }, group)
  } catch (error) {
    throw hasCode(error) ? new KafkaError('INVALID_GROUP_ID', error.message) : error
  }
  return group
}

function jsonOf<Result>(reply: Reply): Result {
  assert(reply.kind === 'value', `a group command returned a ${reply.kind}`)
  return JSON.parse(toUtf8(reply.value))
}

/** Throws KafkaError if the group has rejected the request. */
export function accepted<Result extends { readonly kind: string }>(
  result: Result,
  message = 'the group has rejected the request',
): Exclude<Result, Rejected> {
  if (result.kind !== 'rejected') return result as Exclude<Result, Rejected>
  throw new KafkaError((result as unknown as Rejected).error, message)
}

export const otherProtocol =
  'the group has members of another protocol: stop all of them before you change group.protocol'

/** The length of a client ID or instance ID within a member ID. */
const prefixLengthMax = 200

export function printable(text: string): string {
  return text.slice(0, prefixLengthMax).replaceAll(/[^ -~]/g, '_')
}

/** How a group's description shows the client. */
export function clientOf({ clientId, connection }: RequestContext): { clientId: string; host: string } {
  return {
    clientId: Buffer.byteLength(clientId) <= limits.groupNameBytesMax ? clientId : printable(clientId),
    host: `/${connection.host.replace(/^::ffff:/, '')}`,
  }
}

export interface MemberFields {
  readonly memberId: string
  readonly groupInstanceId: string | null
}

/** Whether a member could have these IDs. */
export function isValidIdentity({ memberId, groupInstanceId }: MemberFields): boolean {
  return isMemberId(memberId) && Buffer.byteLength(groupInstanceId ?? '') <= limits.groupNameBytesMax
}

/** Throws KafkaError. */
export function identityOf(fields: MemberFields): Identity {
  if (!isValidIdentity(fields)) throw new KafkaError('UNKNOWN_MEMBER_ID', 'no member has such an ID')
  return { member: fields.memberId, instance: fields.groupInstanceId }
}
