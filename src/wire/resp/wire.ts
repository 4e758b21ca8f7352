/** The wire of Redis's clients: whatever begins with a whole line that no other wire has taken. */
import type { Connection } from '../shared/connections.ts'
import type { Session, Wire } from '../shared/listener.ts'
import { Conversation, type RedisMode } from './conversation.ts'
import type { Dispatcher } from './dispatcher.ts'

export class RespWire implements Wire {
  readonly name: string
  readonly alpn = []
  private readonly dispatcher: Dispatcher
  private readonly mode: RedisMode

  /** cluster: it sends clients to the node of a key, and has a port of its own. */
  constructor(dispatcher: Dispatcher, mode: RedisMode) {
    this.name = mode === 'cluster' ? 'redis-cluster' : 'redis'
    this.dispatcher = dispatcher
    this.mode = mode
  }

  recognizes(head: Buffer): boolean | null {
    // A command begins with a sign or a letter: other bytes are recognised at once, such as a client that speaks TLS.
    if (!/^[\s!-~]/.test(String.fromCharCode(head[0]!))) return false
    return head.includes(10) || null
  }

  accept(connection: Connection): Session {
    try {
      void connection.caller
    } catch (error) {
      const { socket } = connection
      socket.end(`-NOAUTH ${(error as Error).message}\r\n`)
      return { drain: () => socket.end(), cut: () => socket.destroy() }
    }
    return new Conversation(connection, this.dispatcher, this.mode)
  }
}
