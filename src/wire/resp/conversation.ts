/**
 * One connection of a Redis client: commands begin as they come and are answered in their order. Calls on one shard keep
 * their order, too (node/call-order.ts), so a pipeline does what it would do one by one, and shards work concurrently.
 */
import { setMaxListeners } from 'node:events'
import type { RedisValue } from '../../commands/redis/reply.ts'
import { Fifo } from '../../lib/fifo.ts'
import { CallOrder } from '../../node/routing/call-order.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import type { Session } from '../shared/listener.ts'
import { AccessSession } from '../shared/session.ts'
import type { Dispatcher } from './dispatcher.ts'
import type { Answer } from './own-command.ts'
import { ProtocolError, RespParser, respLimits, type Words } from './parser.ts'
import { Subscriptions } from './subscriptions.ts'
import type { Transaction } from './transaction.ts'
import { RedisRefusal } from './values.ts'
import { type RespVersion, RespWriter } from './writer.ts'

/** Commands that are begun, and answers that the client has not read: beyond them nothing more is read from it. */
const pipelineMax = 1_024
const unsentBytesMax = 8 * 1024 * 1024

/** How it seems to clients: one server that has all keys, or one of a cluster. */
export type RedisMode = 'standalone' | 'cluster'

interface Slot {
  answer: Buffer | null
  readonly bytes: number
}

export class Conversation implements Session {
  readonly connection: Connection
  readonly id: number
  readonly order = new CallOrder()
  /** Aborts when the client is gone. */
  readonly signal: AbortSignal
  version: RespVersion = 2
  clientName = ''
  readonly library = { name: '', version: '' }
  readonly mode: RedisMode
  readonly dispatcher: Dispatcher
  readonly sinceMs: number
  readonly subscriptions: Subscriptions
  readonly access: AccessSession
  /** CLIENT REPLY; skip: the next command has no answer, skipped: this one has none. */
  replies: 'on' | 'off' | 'skip' | 'skipped' = 'on'
  transaction: Transaction | null = null
  watched: ReadonlyMap<string, number> = new Map()
  private readonly memory: CallMemory
  private readonly abort = new AbortController()
  private readonly parser: RespParser
  private readonly slots = new Fifo<Slot>()
  /** Commands behind one that holds the others up. */
  private readonly later = new Fifo<Words>()
  private hasSpoken = false
  private isHeld = false
  /** Ends the wait of a command that blocks. */
  private blocked: AbortController | null = null
  private unsentBytes = 0
  /** Of messages that wait behind the answer to a command. */
  private pushedBytes = 0
  private isFlushing = false
  private isEnding = false

  constructor(connection: Connection, dispatcher: Dispatcher, mode: RedisMode) {
    this.connection = connection
    this.dispatcher = dispatcher
    this.mode = mode
    this.id = dispatcher.nextId()
    this.sinceMs = dispatcher.options.clock.now()
    this.access = new AccessSession(dispatcher.options, connection)
    this.subscriptions = new Subscriptions(this)
    dispatcher.conversations.set(this.id, this)
    this.memory = connection.begin()
    this.signal = this.abort.signal
    // Each command that is under way may listen.
    setMaxListeners(0, this.signal)
    this.parser = new RespParser(words => this.take(words))
    const { socket } = connection
    socket.on('data', (chunk: Buffer) => this.received(chunk))
    socket.on('end', () => this.end())
    socket.once('close', () => {
      this.isEnding = true
      this.abort.abort()
      this.blocked?.abort()
      this.subscriptions.clear()
      dispatcher.conversations.delete(this.id)
      this.memory.close()
    })
  }

  drain(): void {
    this.end()
  }

  cut(): void {
    this.connection.socket.destroy()
  }

  /** Answers what was begun, takes nothing more, and closes. */
  end(): void {
    this.isEnding = true
    this.blocked?.abort()
    this.flushSoon()
  }

  /** As if it had just begun. */
  reset(): void {
    this.subscriptions.clear()
    this.access.forget()
    this.version = 2
    this.clientName = ''
    this.replies = 'on'
    this.transaction = null
    this.watched = new Map()
  }

  /** What no command asked for: messages of channels. A client that does not read them is disconnected. */
  push(items: readonly RedisValue[]): void {
    const answer = new RespWriter(this.version).push(items).finish()
    this.pushedBytes += answer.length
    if (this.unsentBytes + this.pushedBytes > unsentBytesMax) {
      this.cut()
      return
    }
    this.slots.push({ answer, bytes: 0 })
    this.flushSoon()
  }

  private received(chunk: Buffer): void {
    if (this.isEnding) return
    try {
      this.parser.push(chunk)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      const answer = new RespWriter(this.version).error(`ERR Protocol error: ${error.message}`).finish()
      this.slots.push({ answer, bytes: 0 })
      this.end()
    }
    this.pace()
  }

  private take(words: Words): void {
    if (this.isEnding) return
    if (!this.hasSpoken) this.connection.spoke()
    this.hasSpoken = true
    if (this.isHeld) this.later.push(words)
    else this.begin(words)
  }

  private begin(words: Words): void {
    const bytes = words === null ? 0 : words.reduce((sum, word) => sum + word.length + 16, 64)
    const slot: Slot = { answer: null, bytes }
    this.slots.push(slot)
    this.memory.add(bytes)
    let isSilent = this.replies !== 'on'
    const answered = (value: Answer | Error) => {
      const writer = new RespWriter(this.version)
      if (value instanceof Error) {
        const text = this.dispatcher.errorText(value)
        if (!isSilent) writer.error(text)
      } else if (value.kind === 'pushes') for (const items of value.items) writer.push(items)
      else if (!isSilent) writer.value(value)
      slot.answer = writer.finish()
      this.flushSoon()
    }
    if (words === null) {
      answered(
        new RedisRefusal(
          `ERR an argument is too large: at most ${respLimits.bulkBytesMax} bytes are accepted`,
        ),
      )
      return
    }
    if (this.replies === 'skip') this.replies = 'skipped'
    let result: Answer | Error | Promise<Answer>
    try {
      result = this.dispatcher.run(this, words)
    } catch (error) {
      result = error as Error
    }
    // CLIENT REPLY decides on its own answer, too.
    isSilent = this.replies !== 'on'
    if (this.replies === 'skipped') this.replies = 'on'
    if (result instanceof Promise) result.then(answered, answered)
    else answered(result)
  }

  /** Until the promise is settled, what comes behind this command waits: it blocks, or changes what the others mean. */
  hold<Result>(result: Promise<Result>): Promise<Result> {
    this.isHeld = true
    const goOn = () => {
      this.isHeld = false
      while (!this.isHeld && this.later.length > 0) this.begin(this.later.shift()!)
      this.pace()
    }
    void result.then(goOn, goOn)
    return result
  }

  /** As `hold`, and until the signal says that nobody waits any more. */
  block<Result>(run: (signal: AbortSignal) => Promise<Result>): Promise<Result> {
    const blocked = new AbortController()
    this.blocked = blocked
    return this.hold(
      run(blocked.signal).finally(() => {
        this.blocked = null
      }),
    )
  }

  get isBlocked(): boolean {
    return this.blocked !== null
  }

  /** Ends what blocks it, as if its time were over or with an error; false: nothing does. */
  unblock(error?: RedisRefusal): boolean {
    if (this.blocked === null) return false
    this.blocked.abort(error)
    return true
  }

  /** Answers of one turn leave together: a tick comes after all promises that are settled now. */
  private flushSoon(): void {
    if (this.isFlushing) return
    this.isFlushing = true
    process.nextTick(() => {
      this.isFlushing = false
      this.flush()
    })
  }

  private flush(): void {
    const { socket } = this.connection
    const answers: Buffer[] = []
    let bytes = 0
    while (this.slots.first?.answer != null) {
      const slot = this.slots.shift()!
      answers.push(slot.answer!)
      bytes += slot.answer!.length
      this.memory.add(-slot.bytes)
    }
    if (this.slots.length === 0) this.pushedBytes = 0
    if (answers.length > 0 && !socket.destroyed) {
      this.unsentBytes += bytes
      this.memory.add(bytes)
      socket.write(answers.length === 1 ? answers[0]! : Buffer.concat(answers, bytes), () => {
        this.unsentBytes -= bytes
        this.memory.add(-bytes)
        this.pace()
      })
    }
    if (this.isEnding && this.slots.length === 0) socket.end()
    this.pace()
  }

  private pace(): void {
    const { socket } = this.connection
    const isFull = this.slots.length + this.later.length > pipelineMax || this.unsentBytes > unsentBytesMax
    if (isFull) socket.pause()
    else if (socket.isPaused()) socket.resume()
  }
}
