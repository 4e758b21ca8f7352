/**
 * Authentication and authorization of callers, checked by every protocol before a call runs.
 *
 *   authorization: Basic …   a user with a password; a wrong one is refused, whatever certificate comes with it
 *   a good certificate       its common name
 *   neither                  `anonymous`, who may do what the rules say of that name, and is refused without them
 *   roundhouse-peer: …       a node, which proves it by the shared secret or by its certificate
 */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { RoundhouseError } from '../errors.ts'
import type { Connection } from '../wire/shared/connections.ts'
import type { Rules } from './casbin.ts'
import type { OnAccess } from './events.ts'
import type { Guard } from './guarded-service.ts'
import { Passwords } from './passwords.ts'
import { peerHeader, peerProofByCertificate } from './peer-proof.ts'
import { allRights, clientRights, noRights, type Rights } from './rules/rights.ts'
import type { PasswordHash } from './rules/users.ts'

export { peerHeader }

/** What the files say. */
export interface AccessFiles {
  /** null: there are no passwords. */
  readonly users: ReadonlyMap<string, PasswordHash> | null
  /** null: authenticated users may do everything. */
  readonly rules: Rules | null
}

/** What a connection has proved last: it sends the same with each request. */
export interface Proved {
  readonly header: string
  /** With others another password may be the right one. */
  readonly files: AccessFiles
  readonly identity: Identity
}

export interface Identity {
  readonly by: 'password' | 'certificate' | 'nothing'
  readonly user: string
  /** Of a certificate with OU=admin. */
  readonly isAdmin: boolean
  /** Equal where all of that is. */
  readonly key: string
}

function identityOf(by: Identity['by'], user: string, isAdmin = false): Identity {
  return { by, user, isAdmin, key: `${by} ${isAdmin} ${user}` }
}

const nobody = identityOf('nothing', 'anonymous')
const basic = /^Basic +([A-Za-z0-9+/]+={0,2}) *$/i

export class AccessControl {
  private files: AccessFiles
  private readonly passwords: Passwords
  private readonly peerProof: Buffer | null
  private readonly onEvent: OnAccess
  /** Only nodes write to it; null: there is none. */
  private readonly auditStream: string | null
  private change = new AbortController()
  /** Who connections are by their certificates. */
  private readonly byCertificate = new WeakMap<Connection, Identity>()

  /** `peerProof`: what nodes show that know the secret; null: they have certificates. */
  constructor(
    files: AccessFiles,
    peerProof: string | null,
    onEvent: OnAccess,
    auditStream: string | null = null,
  ) {
    this.files = files
    this.passwords = new Passwords(files.users ?? new Map())
    this.peerProof = peerProof === null ? null : digestOf(peerProof)
    this.onEvent = onEvent
    this.auditStream = auditStream
  }

  /** Connections stay; what is under way and not allowed any more ends. */
  replace(files: AccessFiles): void {
    this.files = files
    this.passwords.change(files.users ?? new Map())
    const { change } = this
    this.change = new AbortController()
    change.abort()
  }

  close(): void {
    this.passwords.close()
  }

  isPeer(connection: Connection, proof: string | undefined): boolean {
    if (proof === undefined) return false
    if (proof === peerProofByCertificate) return connection.certified?.node != null
    return this.peerProof !== null && timingSafeEqual(digestOf(proof), this.peerProof)
  }

  /** A caller claimed to be a node without proof. */
  refusedPeer(connection: Connection): RoundhouseError {
    const { certified, from } = connection
    const error = new RoundhouseError('NOT_A_PEER', { who: from, what: 'speak as a peer' })
    const who = certified?.user ?? 'a caller without a name'
    this.onEvent({ event: 'refusal', who, what: error.message, from })
    return error
  }

  /** Throws, or rejects with, UNAUTHENTICATED and OVERLOADED. */
  identify(connection: Connection, authorization: string | undefined): Identity | Promise<Identity> {
    if (authorization === undefined) return this.connected(connection)
    const { proved } = connection
    if (proved?.header === authorization && proved.files === this.files) return proved.identity
    const text = Buffer.from(basic.exec(authorization)?.[1] ?? '', 'base64').toString()
    const end = text.indexOf(':')
    if (end < 0)
      throw new RoundhouseError('UNAUTHENTICATED', { why: 'the header authorization is none of `Basic`' })
    const { files } = this
    const prove = (identity: Identity) => {
      connection.proved = { header: authorization, files, identity }
      return identity
    }
    const identity = this.login(connection, text.slice(0, end), text.slice(end + 1))
    return identity instanceof Promise ? identity.then(prove) : prove(identity)
  }

  /** The caller's identity by the connection alone. */
  connected(connection: Connection): Identity {
    const known = this.byCertificate.get(connection)
    if (known !== undefined) return known
    const { certified, from } = connection
    if (certified === null) return nobody
    const identity = identityOf('certificate', certified.user, certified.isAdmin)
    this.byCertificate.set(connection, identity)
    this.onEvent({ event: 'login', who: identity.user, what: 'certificate', from })
    return identity
  }

  /** Throws, or rejects with, UNAUTHENTICATED and OVERLOADED. */
  login(connection: Connection, user: string, password: string): Identity | Promise<Identity> {
    const settle = (isGood: boolean): Identity => {
      const { from } = connection
      if (isGood) {
        this.onEvent({ event: 'login', who: user, what: 'password', from })
        return identityOf('password', user)
      }
      // A name that is none may be a password in the wrong place.
      const who = this.passwords.has(user) ? user : 'an unknown user'
      const why = 'wrong user name or password'
      this.onEvent({ event: 'refusal', who, what: why, from })
      throw new RoundhouseError('UNAUTHENTICATED', { why })
    }
    const isGood = this.passwords.check(user, password, connection.socket.remoteAddress ?? '')
    return isGood instanceof Promise ? isGood.then(settle) : settle(isGood)
  }

  guardOf(identity: Identity): Guard {
    const who = identity.by === 'nothing' ? 'a caller without a name' : identity.user
    let known: AccessFiles | null = null
    let rights = noRights
    return {
      who,
      rights: () => {
        if (known !== this.files) {
          rights = this.rightsOf(identity)
          known = this.files
        }
        return rights
      },
      changed: () => this.change.signal,
      auditStream: this.auditStream,
      onDenied: error => this.onEvent({ event: 'refusal', who, what: error.message }),
      onAdministered: (what, error) =>
        this.onEvent({
          ...{ event: 'administration', who, what },
          ...(error === null ? {} : { error: error.message }),
        }),
    }
  }

  /** Throws UNAUTHENTICATED. */
  private rightsOf({ by, user, isAdmin }: Identity): Rights {
    const { rules } = this.files
    const refuse = (why: string): never => {
      throw new RoundhouseError('UNAUTHENTICATED', { why })
    }
    if (by === 'password' && !this.passwords.has(user)) refuse('this user is no more')
    // To Casbin a user and a role of one name are one: a certificate of that name would have what its members have.
    if (rules?.roles.has(user) === true) refuse('this is the name of a role, not of a user')
    // An admin's certificate allows everything unless the policy names its user, whatever the model.
    if (isAdmin && rules?.names.has(user) !== true) return allRights
    const own = rules?.rightsOf(user) ?? null
    if (own !== null) return own
    if (by === 'nothing') refuse('give a user and a password, or show a certificate')
    if (rules !== null) return noRights
    return by === 'password' ? allRights : clientRights
  }
}

/** Of one length, to be compared in constant time. */
function digestOf(text: string): Buffer {
  return createHmac('sha256', 'roundhouse').update(text).digest()
}
