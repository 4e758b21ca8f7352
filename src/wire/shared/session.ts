/** The user of a connection whose protocol authenticates once, if at all: Redis's AUTH, Loggerhead's lines. */

import type { Identity } from '../../auth/access.ts'
import { type Guard, guardedService } from '../../auth/guarded-service.ts'
import { RoundhouseError } from '../../errors.ts'
import type { Service } from '../../node/ports.ts'
import type { Connection } from './connections.ts'
import type { ServerOptions } from './options.ts'

export class AccessSession {
  /** The node as this caller may use it. */
  service: Service
  /** The user's name for Redis clients. */
  user = 'default'
  private readonly options: ServerOptions
  private readonly connection: Connection
  private guard: Guard | null = null

  constructor(options: ServerOptions, connection: Connection) {
    this.options = options
    this.connection = connection
    this.service = options.service
    this.forget()
  }

  get hasRules(): boolean {
    return this.options.access !== undefined
  }

  /** Back to the start: the certificate decides the user. */
  forget(): void {
    const { access } = this.options
    if (access !== undefined) this.become(access.connected(this.connection))
  }

  /** Throws UNAUTHENTICATED where there are rules and the caller has not authenticated. */
  authorizeKnown(): void {
    this.guard?.rights()
  }

  /** Throws DENIED where the rules do not allow it. */
  authorizeCluster(action: 'read' | 'admin', what: string): void {
    if (this.guard === null || this.mayOfCluster(action)) return
    const needed = `the rules do not allow ${action} on cluster`
    const error = new RoundhouseError('DENIED', { who: this.guard.who, what, needed })
    this.guard.onDenied(error)
    throw error
  }

  mayOfCluster(action: 'read' | 'admin'): boolean {
    if (this.guard === null) return true
    const rights = this.guard.rights()
    return rights.may('admin', 'cluster') || rights.may(action, 'cluster')
  }

  /** Rejects with UNAUTHENTICATED, OVERLOADED; the user then stays the same. `leave` runs before the user changes. */
  async login(user: string, password: string, leave: () => void): Promise<void> {
    const identity = await this.options.access!.login(this.connection, user, password)
    leave()
    this.become(identity)
  }

  private become(identity: Identity): void {
    this.guard = this.options.access!.guardOf(identity)
    this.user = identity.by === 'nothing' ? 'default' : identity.user
    this.service = guardedService(this.options.service, this.guard)
  }
}
