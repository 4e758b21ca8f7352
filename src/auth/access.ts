/** The users and rules of a node: checks passwords and the proofs of peers, and decides the rights of an identity. */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { RoundhouseError } from '../errors.ts'
import type { Caller } from './caller.ts'
import type { Rules } from './casbin.ts'
import type { OnAccess } from './events.ts'
import type { Guard } from './guard.ts'
import { Passwords } from './passwords.ts'
import { peerProofByCertificate } from './peer-proof.ts'
import { anonymous } from './principal.ts'
import { allRights, clientRights, noRights, type Rights } from './rules/rights.ts'
import type { PasswordHash } from './rules/users.ts'

/** The contents of the users file and the policy. */
export interface AccessFiles {
  /** Null if there is no users file. */
  readonly users: ReadonlyMap<string, PasswordHash> | null
  /** Null if there is no policy. Authenticated users may then do everything. */
  readonly rules: Rules | null
}

/** Where a connection comes from. */
export interface Origin {
  /** Address and port. */
  readonly from: string
  readonly address: string
}

export interface Identity {
  readonly by: 'password' | 'certificate' | 'nothing'
  readonly user: string
  /** Whether it comes from a certificate with OU=admin. */
  readonly isAdmin: boolean
  /** Equal for identities whose other fields are equal. */
  readonly key: string
}

function identityOf(by: Identity['by'], user: string, isAdmin = false): Identity {
  return { by, user, isAdmin, key: `${by} ${isAdmin} ${user}` }
}

const anonymousIdentity = identityOf('nothing', 'anonymous')

export class AccessControl {
  /** Replaced as a whole when a file changes. */
  files: AccessFiles
  private readonly passwords: Passwords
  private readonly peerProof: Buffer | null
  private readonly onEvent: OnAccess
  /** The stream that only nodes may write to, if there is one. */
  private readonly auditStream: string | null
  private change = new AbortController()

  /** `peerProof` is derived from the shared secret. It is null if nodes identify themselves by certificates. */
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

  /** Connections stay open. Streaming calls that are no longer allowed end. */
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

  isPeer(certificate: Caller | null, proof: string): boolean {
    if (proof === peerProofByCertificate) return certificate?.node != null
    return this.peerProof !== null && timingSafeEqual(digestOf(proof), this.peerProof)
  }

  /** The identity of a caller that gives no password. */
  connected({ from }: Origin, certificate: Caller | null): Identity {
    if (certificate === null) return anonymousIdentity
    this.onEvent({ event: 'login', who: certificate.user, what: 'certificate', from })
    return identityOf('certificate', certificate.user, certificate.isAdmin)
  }

  /** Throws or rejects with UNAUTHENTICATED or OVERLOADED. */
  login({ from, address }: Origin, user: string, password: string): Identity | Promise<Identity> {
    const settle = (isGood: boolean): Identity => {
      if (isGood) {
        this.onEvent({ event: 'login', who: user, what: 'password', from })
        return identityOf('password', user)
      }
      // An unknown name is not logged, because it may be a password typed into the wrong field.
      const who = this.passwords.has(user) ? user : 'an unknown user'
      const why = 'wrong user name or password'
      this.onEvent({ event: 'refusal', who, what: why, from })
      throw new RoundhouseError('UNAUTHENTICATED', { why })
    }
    const isGood = this.passwords.check(user, password, address)
    return isGood instanceof Promise ? isGood.then(settle) : settle(isGood)
  }

  guardOf(identity: Identity): Guard {
    const caller = identity.by === 'nothing' ? anonymous : identity.user
    let known: AccessFiles | null = null
    let rights = noRights
    return {
      caller,
      rights: () => {
        if (known !== this.files) {
          rights = this.rightsOf(identity)
          known = this.files
        }
        return rights
      },
      changed: () => this.change.signal,
      auditStream: this.auditStream,
      onDenied: error => this.onEvent({ event: 'refusal', who: caller, what: error.message }),
      onAdministered: (what, error) =>
        this.onEvent({
          event: 'administration',
          who: caller,
          what,
          ...(error === null ? {} : { error: error.message }),
        }),
    }
  }

  /** Throws UNAUTHENTICATED. */
  private rightsOf({ by, user, isAdmin }: Identity): Rights {
    const { rules } = this.files
    const reject = (why: string): never => {
      throw new RoundhouseError('UNAUTHENTICATED', { why })
    }
    if (by === 'password' && !this.passwords.has(user)) reject('this user has been removed')
    // Casbin does not distinguish users from roles, so a certificate with a role's name would get that role's rights.
    if (rules?.roles.has(user) === true) reject('this is the name of a role, not of a user')
    // An admin's certificate allows everything unless the policy names its user, whatever the model.
    if (isAdmin && rules?.names.has(user) !== true) return allRights
    const own = rules?.rightsOf(user) ?? null
    if (own !== null) return own
    if (by === 'nothing') reject('provide a user name and password, or a certificate')
    if (rules !== null) return noRights
    return by === 'password' ? allRights : clientRights
  }
}

/** Gives both sides the same length, as a constant-time comparison requires. */
function digestOf(text: string): Buffer {
  return createHmac('sha256', 'roundhouse').update(text).digest()
}
