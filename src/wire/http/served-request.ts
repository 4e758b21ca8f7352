/** The state of a request in both HTTP versions: its target, its memory, and whether it may continue after its client has left. */
import { setMaxListeners } from 'node:events'
import { RoundhouseError } from '../../base/errors.ts'
import type { Lifetime } from '../../base/net/http2/stream.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import { decodedBody } from './content-encoding.ts'
import { Query } from './query.ts'

/** Shared, because capturing a stack trace per abort costs more than a whole request. */
const gone = new Error('the client disconnected')

/** Each lifetime ends no later than the next one. */
const ranks: Readonly<Record<Lifetime, number>> = { input: 1, client: 2, work: 3 }

export const callerGone = () => new RoundhouseError('NOT_READY', { why: 'the caller has gone' })

export abstract class ServedRequest {
  readonly method: string
  readonly path: string
  readonly connection: Connection
  readonly memory: CallMemory
  lifetime: Lifetime
  private readonly queryText: string
  private controller: AbortController | null = null
  /** The rank of the longest lifetime that has ended. */
  private endedRank = 0

  constructor(method: string, target: string, connection: Connection) {
    const end = target.indexOf('?')
    this.method = method
    this.path = end < 0 ? target : target.slice(0, end)
    this.queryText = end < 0 ? '' : target.slice(end + 1)
    this.connection = connection
    this.memory = connection.startCall()
    this.lifetime = this.isSafe ? 'client' : 'work'
  }

  /** Whether its method only reads (RFC 9110, section 9.2.1). */
  get isSafe(): boolean {
    return this.method === 'GET' || this.method === 'HEAD'
  }

  get query(): Query {
    return new Query(this.queryText)
  }

  /** Created on first use. */
  get signal(): AbortSignal {
    if (this.controller === null) {
      this.controller = new AbortController()
      // Every part of a multi-shard call adds a listener.
      setMaxListeners(0, this.controller.signal)
      this.abortIfEnded()
    }
    return this.controller.signal
  }

  limitLifetime(lifetime: Lifetime): void {
    if (ranks[lifetime] < ranks[this.lifetime]) this.lifetime = lifetime
    this.abortIfEnded()
  }

  /** Aborts the request if it has this lifetime or a shorter one, now or later. */
  endLifetime(lifetime: Lifetime): void {
    this.endedRank = Math.max(this.endedRank, ranks[lifetime])
    this.abortIfEnded()
  }

  abstract header(name: string): string | undefined

  /** Reads the whole body as it was sent. Throws TOO_LARGE. */
  protected abstract receive(bytesMax: number): Promise<Buffer>

  async body(bytesMax: number): Promise<Buffer> {
    return decodedBody(this, await this.receive(bytesMax), bytesMax)
  }

  async reserve(bytes: number): Promise<void> {
    // The account of a canceled request is closed, so nothing would release the bytes.
    if (this.endedRank < ranks.work) await this.memory.source.expand(bytes)
    if (this.endedRank === ranks.work) throw callerGone()
  }

  private abortIfEnded(): void {
    if (ranks[this.lifetime] <= this.endedRank) this.controller?.abort(gone)
  }
}
