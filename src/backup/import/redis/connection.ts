import { importError, RemoteError } from '../../../base/errors.ts'
import { joinAddress } from '../../../base/net/address.ts'
import { SourceConnection, type SourceTls } from '../connection.ts'
import { ErrorReply, isTooLarge, NotRedis, type RedisReply, ReplyParser } from './replies.ts'

export interface RedisEndpoint {
  readonly host: string
  readonly port: number
  /** A Unix socket to use instead of the host and port, and the name of its server in messages. */
  readonly local?: { readonly path: string; readonly name: string }
  readonly database: number
  readonly user: string | null
  readonly password: string | null
  readonly tls: SourceTls
}

/** A command name and its arguments, as bytes or ASCII strings. */
export type RedisCommand = readonly (Buffer | string)[]

/** A TLS server responds to plaintext with an alert. */
const tlsAlert = '"\\u0015\\u0003'

/** The temporary errors of Redis and of a Roundhouse node. Most of the latter have no code over this protocol. */
const temporaryText =
  /^((LOADING|BUSY|OOM|MISCONF|NOREPLICAS|MASTERDOWN|CLUSTERDOWN)\b|OVERLOADED|NOT_LEADER|ERR (max number of clients|this node is shutting down|cannot reach|deadline exceeded|outcome unknown))/

interface Pipeline {
  readonly replies: RedisReply[]
  readonly length: number
  resolve(replies: readonly RedisReply[]): void
  reject(error: unknown): void
}

/** Receives the invalidations of a tracking connection. */
interface Listener {
  onMessage(payload: RedisReply): void
  onFailure(error: unknown): void
}

/** host:port, or the name of a local server. */
export const addressOf = (endpoint: RedisEndpoint) => endpoint.local?.name ?? joinAddress(endpoint)

/** A connection to the source Redis. A caller sends one pipeline at a time, so the server can serve others in between. */
export class RedisConnection extends SourceConnection<Pipeline> {
  readonly endpoint: RedisEndpoint
  listener: Listener | null = null
  private readonly parser = new ReplyParser(reply => this.take(reply))

  private constructor(endpoint: RedisEndpoint, signal: AbortSignal) {
    super({ ...endpoint, product: 'Redis', address: addressOf(endpoint), path: endpoint.local?.path }, signal)
    this.endpoint = endpoint
  }

  /** Logs in and selects the database. Throws UNREACHABLE, TLS, UNAUTHENTICATED, DENIED, NOT_READY or IMPORT. */
  static async open(endpoint: RedisEndpoint, signal: AbortSignal): Promise<RedisConnection> {
    const connection = new RedisConnection(endpoint, signal)
    try {
      await connection.logIn()
      return connection
    } catch (error) {
      connection.close()
      throw error
    }
  }

  get address(): string {
    return addressOf(this.endpoint)
  }

  /** Sends the commands as one pipeline. Error replies are returned. Throws UNREACHABLE or IMPORT if the connection fails. */
  send(commands: readonly RedisCommand[]): Promise<readonly RedisReply[]> {
    if (commands.length === 0) return Promise.resolve([])
    return new Promise((resolve, reject) =>
      this.write(commands.map(encode).join(''), { replies: [], length: commands.length, resolve, reject }),
    )
  }

  /** Throws if the reply is an error. */
  async sendOne(...command: RedisCommand): Promise<Exclude<RedisReply, ErrorReply>> {
    const [reply] = await this.send([command])
    if (reply instanceof ErrorReply) throw this.rejection(reply)
    return reply as Exclude<RedisReply, ErrorReply>
  }

  /** Converts an error reply to the error that the import reports. */
  rejection(reply: ErrorReply): Error {
    const { code, text } = reply
    const at = this.address
    if (temporaryText.test(text)) return new RemoteError('NOT_READY', `${at} is not ready: ${text}`)
    if (isTooLarge(reply)) return new RemoteError('REPLY_TOO_LARGE', `${at}: ${text}`)
    switch (code) {
      case 'DAMAGED_KEY':
        return new RemoteError('DAMAGED_KEY', `${at}: ${text}`)
      case 'NOAUTH':
        return new RemoteError(
          'UNAUTHENTICATED',
          `${at} requires a password; set ROUNDHOUSE_FROM_PASSWORD, or use redis://USER:PASSWORD@HOST`,
        )
      case 'WRONGPASS':
        return new RemoteError('UNAUTHENTICATED', `${at} rejected the user or password: ${text}`)
      case 'NOPERM':
      case 'DENIED':
        return new RemoteError('DENIED', `${at} denied a command: ${text.split('. ', 1)[0]}`)
      case 'MOVED':
      case 'ASK':
      case 'TRYAGAIN':
        return new RemoteError(
          'NOT_READY',
          `${at}: its cluster is migrating slots; try again afterward (${text})`,
        )
      default:
        return importError(at, text)
    }
  }

  private async logIn(): Promise<void> {
    const { user, password, database } = this.endpoint
    if (password !== null) {
      const words = user === null || user === 'default' ? [password] : [user, password]
      const [reply] = await this.send([['AUTH', ...words.map(word => Buffer.from(word))]])
      // A password that the server does not require is harmless.
      const isNeedless =
        reply instanceof ErrorReply && /no password is set|without any password configured/.test(reply.text)
      if (reply instanceof ErrorReply && !isNeedless)
        throw this.rejection(
          /invalid password/.test(reply.text) ? new ErrorReply(`WRONGPASS ${reply.text}`) : reply,
        )
    }
    if (database !== 0) await this.sendOne('SELECT', String(database))
  }

  protected receive(bytes: Buffer): void {
    try {
      this.parser.push(bytes)
    } catch (error) {
      if (!(error instanceof NotRedis)) throw error
      const why = error.message.includes(tlsAlert)
        ? 'it requires TLS; use rediss:// instead of redis://'
        : error.message
      this.fail(importError(this.address, why))
    }
  }

  private take(reply: RedisReply): void {
    if (this.hasFailed) return
    this.responses++
    if (this.listener !== null && Array.isArray(reply) && /^(message|invalidate)$/.test(String(reply[0]))) {
      this.listener.onMessage(reply.at(-1))
      return
    }
    const pipeline = this.pending.first
    // An unsolicited error explains why the server is about to close the connection.
    if (pipeline === undefined) {
      if (reply instanceof ErrorReply) this.fail(this.rejection(reply))
      return
    }
    pipeline.replies.push(reply)
    if (pipeline.replies.length === pipeline.length) this.end().resolve(pipeline.replies)
  }

  protected override fail(error: unknown): void {
    if (this.hasFailed) return
    super.fail(error)
    this.listener?.onFailure(error)
  }
}

function encode(command: RedisCommand): string {
  const words = command.map(word => (typeof word === 'string' ? word : word.toString('latin1')))
  return `*${words.length}\r\n${words.map(word => `$${word.length}\r\n${word}\r\n`).join('')}`
}
