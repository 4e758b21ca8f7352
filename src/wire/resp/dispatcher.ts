/** Dispatches the commands of Redis clients: to the connection itself, into its transaction, or to the node. */

import { type SequenceNumber, Sessions } from '../../api/sessions.ts'
import { slotOf } from '../../api/slot.ts'
import type { Command, Reply } from '../../commands/command.ts'
import { redisCommand } from '../../commands/redis/call.ts'
import { redisError, unknownCommandError } from '../../commands/redis/error.ts'
import { type RedisValue, redisValue } from '../../commands/redis/reply.ts'
import { keysOf } from '../../commands/shared/scatter.ts'
import { hasCode, isError } from '../../errors.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { blockingCommands } from './blocking-commands.ts'
import { clientCommands } from './client-commands.ts'
import { clusterCommands, hostFor } from './cluster-commands.ts'
import { ClusterMap } from './cluster-map.ts'
import type { Conversation, RedisRequest } from './conversation.ts'
import { isScan, shardsCovered, withCursor, withPosition } from './cursors.ts'
import { neverQueued } from './lanes.ts'
import { type Answer, checkArity, type OwnCommand, ownKeysOf } from './own-command.ts'
import { pubsubCommands } from './pubsub-commands.ts'
import { serverCommands } from './server-commands.ts'
import { transactionCommands } from './transaction-commands.ts'
import { RedisRefusal } from './values.ts'
import { waitCommands } from './wait-commands.ts'

/** With a subscription a client of RESP2 takes what comes for messages: it may say nothing else. */
const whileSubscribed = /^(P|S)?(UN)?SUBSCRIBE$|^PING$|^QUIT$|^RESET$/
/** Where there are rules, a client may send only these before it has authenticated. */
const beforeLogin = ['AUTH', 'HELLO', 'QUIT', 'RESET']

export class Dispatcher {
  readonly options: ProtocolOptions
  readonly map: ClusterMap
  /** By their ids. */
  readonly conversations = new Map<number, Conversation>()
  readonly own: ReadonlyMap<string, OwnCommand>
  /** Commands received since the start or CONFIG RESETSTAT. */
  commandCount = 0
  private readonly sessions = new Sessions()
  private lastId = 0

  constructor(options: ProtocolOptions) {
    this.options = options
    this.map = new ClusterMap(options.node, options.clock)
    const all = [
      ...[clientCommands, serverCommands, clusterCommands, waitCommands],
      ...[transactionCommands, blockingCommands, pubsubCommands],
    ]
    this.own = new Map(all.flat().map(command => [command.info.name.toUpperCase(), command]))
  }

  /** Ids are never used again. */
  nextId(): number {
    return ++this.lastId
  }

  /** Throws, or rejects with, what `errorText` knows. */
  run(conversation: Conversation, { name, written, args }: RedisRequest): Answer | Promise<Answer> {
    this.commandCount++
    const { transaction, version, subscriptions, principal } = conversation
    if (!beforeLogin.includes(name)) {
      if (transaction === null) principal.authorize('client', 'run commands')
      else transaction.checked(() => principal.authorize('client', 'run commands'))
    }
    const isListening = version === 2 && !subscriptions.isEmpty
    if (isListening && !whileSubscribed.test(name))
      throw new RedisRefusal(
        `ERR Can't execute '${name.toLowerCase()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context`,
      )
    const own = this.own.get(name)
    if (transaction !== null && !neverQueued.has(name)) return transaction.queue(name, args, own)
    if (own !== undefined) {
      if (transaction === null) checkArity(own.info, args)
      else transaction.checked(() => checkArity(own.info, args))
      this.checkPlace(conversation, ownKeysOf(own.info, args))
      return own.run(conversation, args)
    }
    if (isListening && name === 'PING') return pongOf(args)
    return this.execute(conversation, written, args)
  }

  /** `name` as the client wrote it. */
  async execute(conversation: Conversation, name: string, given: readonly Bytes[]): Promise<RedisValue> {
    const upper = name.toUpperCase()
    const command = this.find(name, given)
    // A client that does not know the command would look for its keys in the wrong place: this node passes it on.
    if (conversation.mode === 'cluster' && command.redis !== undefined)
      this.checkPlace(conversation, keysOf(command, given))
    const args = isScan(upper) ? await withPosition(conversation, upper, given) : given
    const reply = await this.call(conversation, command, args, shardsCovered(conversation, upper, args))
    const value = redisValue(command, args, reply)
    return isScan(upper) ? withCursor(conversation, upper, args, value) : value
  }

  /**
   * Calls of a connection on one shard keep their order. Redis's clients don't know how to repeat a write: under a session
   * of this node's own the router does, and it is applied once.
   */
  async call(
    conversation: Conversation,
    { name, access }: Pick<Command, 'name' | 'access'>,
    args: readonly Bytes[],
    shards?: ReadonlySet<number>,
  ): Promise<Reply> {
    const { messageTimeoutMs } = this.options
    const sequence = access === 'read' ? null : this.takeSequence()
    try {
      const { reply } = await conversation.principal.service.execute({
        command: name,
        args,
        session: sequence && {
          id: sequence.id,
          sequence: sequence.sequence,
          ackedBelow: sequence.ackedBelow(),
        },
        read: 'linearizable',
        forward: true,
        hops: 0,
        shard: null,
        shards,
        order: conversation.order,
        timeoutMs: messageTimeoutMs,
        signal: conversation.signal,
      })
      return reply
    } finally {
      sequence?.settle()
    }
  }

  /** null: too many writes hang; this one is tried once. */
  private takeSequence(): SequenceNumber | null {
    const { time } = this.sessions
    if (time.isUnsure) time.set(this.options.node.status().timeMs)
    return this.sessions.take()
  }

  /** To a cluster client: throws CROSSSLOT, and MOVED where the keys are another node's. */
  checkPlace(conversation: Conversation, keys: readonly Bytes[]): void {
    if (conversation.mode === 'standalone' || keys.length === 0) return
    const slot = slotOf(keys[0]!)
    if (keys.some((key, i) => i > 0 && slotOf(key) !== slot))
      throw new RedisRefusal("CROSSSLOT Keys in request don't hash to the same slot")
    const node = this.map.elsewhere(slot)
    if (node !== null) throw new RedisRefusal(`MOVED ${slot} ${hostFor(conversation, node)}:${node.port}`)
  }

  /** Throws a RedisRefusal for one that there is not, and what its arguments are refused with. */
  find(name: string, args: readonly Bytes[]): ReturnType<typeof redisCommand> {
    try {
      return redisCommand(name, args)
    } catch (error) {
      if (isError(error, 'UNKNOWN_COMMAND')) throw new RedisRefusal(unknownCommandError(name, args))
      throw error
    }
  }

  errorText(error: Error): string {
    if (error instanceof RedisRefusal) return error.message
    if (hasCode(error)) return redisError(error)
    this.options.onUnexpected(error)
    return 'ERR internal error: this node logged the cause'
  }
}

/** Among messages a client of RESP2 tells the answer by its form. */
function pongOf([message = Buffer.alloc(0)]: readonly Buffer[]): RedisValue {
  const items: RedisValue[] = [Buffer.from('pong'), message].map(value => ({ kind: 'bulk', value }))
  return { kind: 'array', items }
}
