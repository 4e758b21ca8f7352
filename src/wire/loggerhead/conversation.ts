import { setMaxListeners } from 'node:events'
import type { Sessions } from '../../api/sessions.ts'
import { Fifo } from '../../lib/fifo.ts'
import { factsOf, isExpected } from '../../net/grpc/status.ts'
import { plainCall } from '../../node/ports.ts'
import { CallOrder } from '../../node/routing/call-order.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import type { Session } from '../shared/listener.ts'
import type { ServerOptions } from '../shared/options.ts'
import { areaLines, lineOf } from './answers.ts'
import { LineSplitter } from './lines.ts'
import { invalidQuery, type PortKind, type Query, readQuery } from './queries.ts'
import { Subscriptions } from './subscriptions.ts'

/** Queries that are begun, and answers that the client has not read: beyond them nothing more is read from it. */
const pipelineMax = 1_024
const unsentBytesMax = 1024 * 1024
/** Things of an area that are held for a client at a time. */
const areaThingsMax = 10_000
const aliveMs = 60_000

/**
 * A query's place among the answers. What has many lines is begun only when all before it is answered: `begin` sends them, and
 * resolves with the last one.
 */
interface Slot {
  answer: Buffer | null
  begin: (() => Promise<Buffer>) | null
}

/** One connection of a Loggerhead client: queries begin as they come and are answered in their order. */
export class Conversation implements Session {
  private readonly connection: Connection
  private readonly port: PortKind
  private readonly options: ServerOptions
  private readonly eofWaitMs: number
  private readonly sessions: Sessions
  private readonly memory: CallMemory
  /** Under way, by thing. */
  private readonly writes = new Map<string, { readonly order: CallOrder; calls: number }>()
  private readonly abort = new AbortController()
  private readonly lines = new LineSplitter()
  private readonly slots = new Fifo<Slot>()
  private readonly subscriptions: Subscriptions
  private unsentBytes = 0
  private isFlushing = false
  private isEnding = false
  private hasEnded = false
  private cancelEofWait = () => {}
  /** While an answer of many lines is sent. */
  private streaming: Promise<void> | null = null

  constructor(
    connection: Connection,
    port: PortKind,
    options: ServerOptions,
    eofWaitMs: number,
    sessions: Sessions,
  ) {
    this.sessions = sessions
    this.connection = connection
    this.port = port
    this.options = options
    this.eofWaitMs = eofWaitMs
    this.memory = connection.begin()
    setMaxListeners(0, this.abort.signal)
    this.subscriptions = new Subscriptions(options.service.things, this.abort.signal, {
      push: lines => this.push(lines),
      refusalOf: error => this.refusal(error),
      end: () => this.end(),
    })
    const { socket } = connection
    // A client whose machine is gone would keep its place for ever.
    socket.setKeepAlive(true, aliveMs)
    socket.on('data', (chunk: Buffer) => this.received(chunk))
    socket.on('end', () => this.inputEnded())
    socket.once('close', () => {
      this.isEnding = true
      this.cancelEofWait()
      this.abort.abort()
      this.memory.close()
    })
  }

  drain(): void {
    this.end()
  }

  cut(): void {
    this.connection.socket.destroy()
  }

  /** The client has ended its input and still receives its subscriptions. */
  private get isListening(): boolean {
    return this.hasEnded && this.subscriptions.size > 0
  }

  /** Answers what was begun, takes nothing more, and closes. */
  private end(): void {
    this.isEnding = true
    this.subscriptions.close()
    this.flushSoon()
  }

  private inputEnded(): void {
    // A client that died may have sent half a position: such a line is not acted on.
    if (!this.isEnding && this.lines.pendingBytes > 0) this.begin(invalidQuery)
    this.hasEnded = true
    this.isEnding = true
    this.flushSoon()
    this.waitForReader()
  }

  /** Disconnects a client that has ended its input and reads nothing for so long. */
  private waitForReader(): void {
    this.cancelEofWait()
    this.cancelEofWait = this.options.clock.after(this.eofWaitMs, () => {
      if (this.isListening && this.unsentBytes === 0) this.waitForReader()
      else this.cut()
    })
  }

  private received(chunk: Buffer): void {
    for (const line of this.lines.push(chunk)) {
      if (this.isEnding) return
      // It also keeps browsers out: their header ends so, before a page's own words come.
      if (line?.length === 0) this.end()
      else this.begin(line === null ? invalidQuery : readQuery(line, this.port))
    }
    this.pace()
  }

  private begin(query: Query): void {
    const slot: Slot = { answer: null, begin: null }
    this.slots.push(slot)
    if (query.kind === 'area') slot.begin = () => this.sendArea(query)
    else if (query.kind === 'subscription') slot.begin = () => this.subscribe(query)
    else if (query.kind === 'answer') slot.answer = Buffer.from(query.lines)
    else {
      void this.inTurn(query).then(answer => {
        slot.answer = answer
        this.flushSoon()
      })
      return
    }
    this.flushSoon()
  }

  /**
   * Writes to one thing keep their order, without waiting for each other where its shard is led here; all others run
   * concurrently.
   */
  private async inTurn(query: Query & { readonly kind: 'save' | 'delete' | 'get' }): Promise<Buffer> {
    if (query.kind === 'get') return this.answerTo(query)
    const thing = `${query.args[0]!.toString('latin1')} ${query.args[1]!.toString('latin1')}`
    const line = this.writes.get(thing) ?? { order: new CallOrder(), calls: 0 }
    this.writes.set(thing, line)
    line.calls++
    const answer = await this.answerTo(query, line.order)
    if (--line.calls === 0) this.writes.delete(thing)
    return answer
  }

  private async answerTo(
    query: Query & { readonly kind: 'save' | 'delete' | 'get' },
    order?: CallOrder,
  ): Promise<Buffer> {
    try {
      const { reply } = await this.execute(query.command, query.args, order)
      if (query.kind !== 'get') return Buffer.from(`1.0,${query.kind}d\n`)
      const [namespace, id] = query.args
      const found = reply.kind === 'value' ? lineOf(namespace!, id!, reply.value) : []
      return Buffer.concat([...found, Buffer.from('1.0,done\n')])
    } catch (error) {
      return this.refusal(error)
    }
  }

  /**
   * What a client saves is saved, also where it does not stay for the answer. Its programs don't know how to repeat a write: under
   * a session of this node's own the router does, and it is applied once.
   */
  private async execute(command: string, args: readonly Uint8Array[], order?: CallOrder) {
    const { service, messageTimeoutMs } = this.options
    const call = plainCall(command, args, messageTimeoutMs)
    if (this.port === 'read') return service.execute({ ...call, signal: this.abort.signal })
    const { time } = this.sessions
    if (time.isUnsure) time.set(service.status().timeMs)
    const sequence = this.sessions.take()
    try {
      const session = sequence && { ...sequence, ackedBelow: sequence.ackedBelow() }
      return await service.execute({ ...call, session, ...(order === undefined ? {} : { order }) })
    } finally {
      sequence?.settle()
    }
  }

  private refusal(error: unknown): Buffer {
    if (!isExpected(error)) this.options.onUnexpected(error)
    const text = factsOf(error)
      .text.replaceAll('"', "'")
      .replaceAll(/[\r\n]+/g, ' ')
    return Buffer.from(`1.0,"${text}"\n`)
  }

  /** Sends page after page, each when the client has taken the one before; answers the last line. */
  private async sendArea({ namespace, box }: Query & { readonly kind: 'area' }): Promise<Buffer> {
    try {
      const words = [...box, 'LIMIT', String(areaThingsMax), 'CURSOR'].map(word => Buffer.from(word))
      for (let cursor: Uint8Array = Buffer.from('0'); ; ) {
        const { reply } = await this.execute('GEO.WITHIN', [namespace, ...words, cursor])
        if (reply.kind !== 'list' || reply.cursor === undefined) throw new Error('an area comes in pages')
        await this.send(areaLines(namespace, reply.items))
        cursor = reply.cursor
        if (this.connection.socket.destroyed || (cursor.length === 1 && cursor[0] === 48))
          return Buffer.from('1.0,done\n')
      }
    } catch (error) {
      return this.refusal(error)
    }
  }

  private async subscribe(query: Query & { readonly kind: 'subscription' }): Promise<Buffer> {
    try {
      await this.subscriptions.add(query, lines => this.send(lines))
      return Buffer.from('1.0,subscribed\n')
    } catch (error) {
      return this.refusal(error)
    }
  }

  /** Lines that answer no query: never between those of an answer. */
  private async push(lines: Buffer): Promise<void> {
    while (this.streaming !== null) await this.streaming
    await this.send(lines)
  }

  /** Resolves when the system has taken it, or the client is gone. */
  private send(bytes: Buffer): Promise<void> {
    const { socket } = this.connection
    if (bytes.length === 0 || socket.destroyed) return Promise.resolve()
    this.unsentBytes += bytes.length
    this.memory.add(bytes.length)
    return new Promise(resolve => {
      socket.write(bytes, () => {
        this.unsentBytes -= bytes.length
        this.memory.add(-bytes.length)
        if (this.hasEnded && !socket.destroyed) this.waitForReader()
        resolve()
      })
    })
  }

  /** Answers of one turn leave together. */
  private flushSoon(): void {
    if (this.isFlushing) return
    this.isFlushing = true
    queueMicrotask(() => {
      this.isFlushing = false
      this.flush()
    })
  }

  private flush(): void {
    const answers: Buffer[] = []
    while (this.slots.first?.answer != null) answers.push(this.slots.shift()!.answer!)
    if (answers.length > 0) void this.send(Buffer.concat(answers)).then(() => this.pace())
    const next = this.slots.first
    if (next?.begin != null) {
      const { begin } = next
      next.begin = null
      this.streaming = begin().then(last => {
        next.answer = last
        this.streaming = null
        this.flush()
      })
    }
    if (this.isEnding && this.slots.length === 0 && !this.isListening) this.connection.socket.end()
    this.pace()
  }

  private pace(): void {
    const { socket } = this.connection
    const isFull = this.slots.length > pipelineMax || this.unsentBytes > unsentBytesMax
    if (isFull) socket.pause()
    else if (socket.isPaused()) socket.resume()
  }
}
