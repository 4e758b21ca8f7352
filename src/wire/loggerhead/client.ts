import { setMaxListeners } from 'node:events'
import type { Sessions } from '../../base/api/sessions.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { factsOf, isExpected } from '../../base/net/grpc/status.ts'
import { execute, plainCall } from '../../cluster/node/ports.ts'
import { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Service } from '../../cluster/node/service.ts'
import { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { Connection } from '../shared/connections.ts'
import { ShardFinder } from '../shared/look-ahead.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import {
  type ConcurrencyClass,
  exclusiveClass,
  exclusiveWorkClass,
  Pipeline,
  type PipelineProtocol,
} from '../shared/pipeline.ts'
import { LineSplitter, lineBytesMax } from './lines.ts'
import { invalidQuery, type PortKind, type Query, readQuery } from './queries.ts'
import { errorLine, lineOf, sendLines } from './responses.ts'
import { Subscriptions } from './subscriptions.ts'

/** Objects of an area that are held for a client at a time. */
const areaObjectsMax = 10_000
/** The memory that a parsed query holds besides its line. */
const queryOverheadBytes = 256
const objectClass: ConcurrencyClass = { group: 'objects', returnsData: false }

/** `quit`: an empty line, which ends the connection. */
type Request = Query | { readonly kind: 'quit' }

/** One connection of a Loggerhead client. */
export class LoggerheadClient implements PipelineProtocol<Request> {
  readonly pipeline: Pipeline<Request>
  private readonly connection: Connection
  private readonly service: Service
  private readonly user: string | null
  private readonly port: PortKind
  private readonly options: ProtocolOptions
  private readonly sessions: Sessions
  private readonly order = new CallOrder()
  private readonly shards: ShardFinder
  private readonly abort = new AbortController()
  private readonly lines = new LineSplitter()
  private readonly subscriptions: Subscriptions
  /** Pending while a response of many lines is being sent. */
  private streaming: Promise<void> | null = null

  constructor(
    connection: Connection,
    port: PortKind,
    options: ProtocolOptions,
    eofWaitMs: number,
    sessions: Sessions,
  ) {
    this.sessions = sessions
    this.connection = connection
    // The protocol has no login, so the certificate decides the user.
    const { service, user } = connection.credentials.connected()
    this.service = service
    this.user = user
    this.port = port
    this.options = options
    this.shards = new ShardFinder(options.node)
    setMaxListeners(0, this.abort.signal)
    this.subscriptions = new Subscriptions(
      this.service.geoWatches,
      turnBudgetOf(options.clock),
      this.abort.signal,
      {
        push: lines => this.push(lines),
        rejectionOf: error => this.rejection(error),
        end: () => this.pipeline.end(),
      },
    )
    this.pipeline = new Pipeline(connection, this, options.clock, eofWaitMs)
  }

  parse(chunk: Buffer): number {
    for (const line of this.lines.push(chunk)) {
      if (line === null) this.pipeline.enqueue(invalidQuery, 0)
      // This also keeps browsers out: an empty line comes before the body of every HTTP request.
      else if (line.length === 0) this.pipeline.enqueue({ kind: 'quit' }, 0)
      else this.pipeline.enqueue(readQuery(line, this.port), line.length + queryOverheadBytes)
    }
    return Math.min(this.lines.pendingBytes, lineBytesMax)
  }

  parseEnd(): void {
    // A client that died may have sent half a position, so an unfinished line is never run.
    if (this.lines.pendingBytes > 0) this.pipeline.enqueue(invalidQuery, 0)
  }

  shardOf(request: Request): number | null {
    return 'args' in request ? this.shards.ofKey(request.args[1]!) : null
  }

  concurrencyOf({ kind }: Request): ConcurrencyClass {
    return kind === 'area' ? exclusiveWorkClass : kind === 'subscription' ? exclusiveClass : objectClass
  }

  start(request: Request, respond: (response: Buffer) => void): void {
    if (request.kind === 'quit') {
      respond(Buffer.alloc(0))
      this.pipeline.end()
    } else if (request.kind === 'response') respond(Buffer.from(request.lines))
    else if (request.kind === 'area') this.stream(this.sendArea(request), respond)
    else if (request.kind === 'subscription') this.stream(this.subscribe(request), respond)
    else void this.respondTo(request).then(respond)
  }

  ending(): void {
    this.subscriptions.close()
  }

  isListening(): boolean {
    return this.subscriptions.size > 0
  }

  /** Writes have no signal, so they continue. */
  gone(): void {
    this.abort.abort()
  }

  closed(): void {
    this.gone()
  }

  private stream(lastLine: Promise<Buffer>, respond: (response: Buffer) => void): void {
    this.streaming = lastLine.then(line => {
      this.streaming = null
      respond(line)
    })
  }

  private async respondTo(query: Query & { readonly kind: 'save' | 'delete' | 'get' }): Promise<Buffer> {
    try {
      const { reply } = await this.execute(query.command, query.args)
      if (query.kind !== 'get') return Buffer.from(`1.0,${query.kind}d\n`)
      const [namespace, id] = query.args
      const found = reply.kind === 'value' ? lineOf(namespace!, id!, reply.value) : []
      return Buffer.concat([...found, Buffer.from('1.0,done\n')])
    } catch (error) {
      return this.rejection(error)
    }
  }

  /**
   * A write that has started is completed even if the client leaves. Loggerhead clients cannot retry safely, so the
   * router retries for them under a session of this node, and the write is applied once.
   */
  private async execute(command: string, args: readonly Uint8Array[]) {
    // The node itself accepts GEO.SAVE during a restore, which may use it.
    const { restoreHold } = this.connection
    if (restoreHold !== null) throw restoreHold
    const { service } = this
    const { messageTimeoutMs, node } = this.options
    const call = plainCall(
      command,
      args,
      messageTimeoutMs,
      null,
      new Trace('loggerhead', this.connection.from, this.user, '', this.connection.costs),
    )
    if (this.port === 'read') return execute(service, { ...call, signal: this.abort.signal })
    const { time } = this.sessions
    if (time.isOutdated) time.set(node.status().timeMs)
    const sequence = this.sessions.take()
    try {
      const session = sequence && { ...sequence, ackedBelow: sequence.ackedBelow() }
      return await execute(service, { ...call, session, order: this.order })
    } finally {
      sequence?.settle()
    }
  }

  private rejection(error: unknown): Buffer {
    if (!isExpected(error)) this.options.onUnexpected(error)
    return errorLine(factsOf(error).text)
  }

  /** Sends each page after the client has taken the previous one. Returns the last line. */
  private async sendArea({ namespace, box }: Query & { readonly kind: 'area' }): Promise<Buffer> {
    try {
      const words = [...box, 'LIMIT', String(areaObjectsMax), 'CURSOR'].map(word => Buffer.from(word))
      for (let cursor: Uint8Array = Buffer.from('0'); ; ) {
        const { reply } = await this.execute('GEO.WITHIN', [namespace, ...words, cursor])
        if (reply.kind !== 'list' || reply.cursor === undefined)
          throw new Error('expected a paginated reply to an area query')
        await sendLines(
          turnBudgetOf(this.options.clock),
          lines => this.pipeline.send(lines),
          namespace,
          reply.items,
        )
        cursor = reply.cursor
        if (this.abort.signal.aborted || (cursor.length === 1 && cursor[0] === 48))
          return Buffer.from('1.0,done\n')
      }
    } catch (error) {
      return this.rejection(error)
    }
  }

  private async subscribe(query: Query & { readonly kind: 'subscription' }): Promise<Buffer> {
    try {
      await this.subscriptions.add(query, lines => this.pipeline.send(lines))
      return Buffer.from('1.0,subscribed\n')
    } catch (error) {
      return this.rejection(error)
    }
  }

  /** Sends a subscription's lines, but never in the middle of a response. */
  private async push(lines: Buffer): Promise<void> {
    while (this.streaming !== null) await this.streaming
    await this.pipeline.send(lines)
  }
}
