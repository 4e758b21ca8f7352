/** Loggerhead's ports, one to read and one to write: its programs go on as they are. */
import { Sessions } from '../../api/sessions.ts'
import type { Connection } from '../shared/connections.ts'
import type { Session, Wire } from '../shared/listener.ts'
import { type LoggerheadLimits, loggerheadLimits, type ServerOptions } from '../shared/options.ts'
import { AccessSession } from '../shared/session.ts'
import { Conversation } from './conversation.ts'
import type { PortKind } from './queries.ts'

export class LoggerheadWire implements Wire {
  readonly name: string
  readonly alpn = []
  readonly isAlone = true as const
  private readonly port: PortKind
  private readonly options: ServerOptions
  private readonly limits: LoggerheadLimits
  private readonly sessions = new Sessions()
  private connections = 0

  constructor(port: PortKind, options: ServerOptions) {
    this.name = `loggerhead-${port}`
    this.port = port
    this.options = options
    this.limits = options.loggerhead ?? loggerheadLimits
  }

  recognizes(): boolean {
    return true
  }

  accept(connection: Connection): Session {
    const { socket } = connection
    const refusal = this.refusalOf(connection)
    if (refusal !== null) {
      socket.end(`1.0,"${refusal}"\n`)
      socket.resume()
      return { drain: () => socket.end(), cut: () => socket.destroy() }
    }
    const { service } = new AccessSession(this.options, connection)
    this.connections++
    socket.once('close', () => this.connections--)
    connection.spoke()
    const options = { ...this.options, service }
    return new Conversation(connection, this.port, options, this.limits.eofWaitMs, this.sessions)
  }

  private refusalOf(connection: Connection): string | null {
    if (this.connections >= this.limits.connectionsMax) return 'too many connections'
    try {
      void connection.caller
      return null
    } catch (error) {
      return (error as Error).message.replaceAll('"', "'")
    }
  }
}
