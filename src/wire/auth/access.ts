/** The users, rules and peer secrets of a node: checks passwords and the proofs of peers, and decides the rights of an identity. */
import { createHmac, randomBytes } from 'node:crypto'
import { RoundhouseError } from '../../base/errors.ts'
import type { PasswordUse } from '../../cluster/node/control/ports.ts'
import type { Caller } from './caller.ts'
import type { Rules } from './casbin.ts'
import type { OnAccess } from './events.ts'
import type { Guard } from './guard.ts'
import { Passwords } from './passwords.ts'
import { anonymous } from './principal.ts'
import { allRights, clientRights, noRights, type Rights } from './rules/rights.ts'
import type { Users } from './rules/users.ts'
import { renewSecrets, type Secret } from './secret.ts'

/** The contents of the users file and the policy. */
export interface AccessFiles {
  /** Null if there is no users file. */
  readonly users: Users | null
  /** Null if there is no policy. Authenticated users may then do everything. */
  readonly rules: Rules | null
}

/** Where a connection comes from. */
export interface Origin {
  /** Address and port. */
  readonly from: string
  readonly address: string
  /** How an error names the caller: by its address, and as a proxy if it is one. */
  readonly name: string
  /** Whether the caller has a valid certificate or a trusted address. */
  readonly isTrusted: boolean
}

export interface Identity {
  readonly by: 'password' | 'certificate' | 'nothing'
  readonly user: string
  /** Whether it comes from a certificate with OU=admin. */
  readonly isAdmin: boolean
  /** The origin's name for a caller without credentials, if its address is not trusted. */
  readonly untrustedOrigin?: string
  /** Equal for identities whose other fields are equal. */
  readonly key: string
}

function identityOf(by: Identity['by'], user: string, isAdmin = false): Identity {
  return { by, user, isAdmin, key: `${by} ${isAdmin} ${user}` }
}

const passwordIdLength = 8
const digestKey = randomBytes(32)
const anonymousIdentity = identityOf('nothing', 'anonymous')

/** A successful login. */
export interface Login {
  readonly identity: Identity
  readonly password: Secret
}

export class AccessControl {
  /** Replaced as a whole when a file changes. */
  files: AccessFiles
  private readonly passwords: Passwords
  /** By user and hash. */
  private passwordSecrets = new Map<string, Secret>()
  /** By the digest of their proofs. The digest has a random key, so the time of a lookup reveals nothing. */
  private peerSecrets = new Map<string, Secret>()
  private readonly changeListeners: (() => void)[] = []
  private readonly onEvent: OnAccess
  /** The stream that only nodes may write to, if there is one. */
  private readonly auditStream: string | null
  private change = new AbortController()

  /** `peerProofs` are derived from the shared secrets. There are none if nodes identify themselves by certificates. */
  constructor(
    files: AccessFiles,
    peerProofs: readonly string[],
    onEvent: OnAccess,
    auditStream: string | null = null,
  ) {
    this.files = files
    this.passwords = new Passwords(new Map())
    this.onEvent = onEvent
    this.auditStream = auditStream
    this.replace(files)
    this.replacePeerProofs(peerProofs)
  }

  /** False if the node has only peer secrets. */
  get hasRules(): boolean {
    return this.files.users !== null || this.files.rules !== null
  }

  get hasPeerSecrets(): boolean {
    return this.peerSecrets.size > 0
  }

  /** Streaming calls that are no longer allowed end. */
  replace(files: AccessFiles): void {
    const users: Users = files.users ?? new Map()
    this.files = files
    this.passwords.change(users)
    const names = [...users].flatMap(([user, hashes]) =>
      hashes.map(({ hash }) => [`${user} ${hash}`, `the password of ${user}`] as const),
    )
    this.passwordSecrets = renewSecrets(this.passwordSecrets, names)
    const { change } = this
    this.change = new AbortController()
    change.abort()
    for (const listener of this.changeListeners) listener()
  }

  replacePeerProofs(proofs: readonly string[]): void {
    const names = proofs.map(proof => [digestOf(proof), 'its peer secret'] as const)
    this.peerSecrets = renewSecrets(this.peerSecrets, names)
    for (const listener of this.changeListeners) listener()
  }

  /** `listener` runs whenever a password or a peer secret may have been removed. */
  onChange(listener: () => void): void {
    this.changeListeners.push(listener)
  }

  /** The passwords of each user, oldest first. */
  passwordUse(): PasswordUse[] {
    return [...(this.files.users ?? [])].flatMap(([user, hashes]) =>
      hashes.map(({ hash, salt }, i) => {
        const { connections, usedMs } = this.passwordSecrets.get(`${user} ${hash}`)!
        return {
          user,
          id: salt.slice(0, passwordIdLength),
          isOld: i < hashes.length - 1,
          connections,
          usedMs,
        }
      }),
    )
  }

  close(): void {
    this.passwords.close()
  }

  peerSecretOf(proof: string): Secret | undefined {
    return this.peerSecrets.get(digestOf(proof))
  }

  /** The identity of a caller that gives no password. */
  connected({ from, name, isTrusted }: Origin, certificate: Caller | null): Identity {
    if (!isTrusted) return { ...anonymousIdentity, untrustedOrigin: name, key: `untrusted ${name}` }
    if (certificate === null) return anonymousIdentity
    this.onEvent({ event: 'login', who: certificate.user, what: 'certificate', from })
    return identityOf('certificate', certificate.user, certificate.isAdmin)
  }

  /** Throws or rejects with UNAUTHENTICATED or OVERLOADED. */
  login({ from, address }: Origin, user: string, password: string): Login | Promise<Login> {
    const settle = (hash: string | null): Login => {
      const secret = hash === null ? undefined : this.passwordSecrets.get(`${user} ${hash}`)
      if (secret !== undefined) {
        const isOld = this.files.users!.get(user)!.at(-1)!.hash !== hash
        this.onEvent({ event: 'login', who: user, what: isOld ? 'old password' : 'password', from })
        return { identity: identityOf('password', user), password: secret }
      }
      // An unknown name is not logged, because it may be a password typed into the wrong field.
      const who = this.passwords.has(user) ? user : 'an unknown user'
      const why = 'wrong user name or password'
      this.onEvent({ event: 'refusal', who, what: why, from })
      throw new RoundhouseError('UNAUTHENTICATED', { why })
    }
    const hash = this.passwords.check(user, password, address)
    return hash instanceof Promise ? hash.then(settle) : settle(hash)
  }

  guardOf(identity: Identity): Guard {
    const caller = identity.by === 'nothing' ? anonymous : identity.user
    let known: AccessFiles | null = null
    let rights = noRights
    return {
      caller,
      rights: () => {
        if (known !== this.files) {
          const forbidden = this.files.rules?.forbiddenTo(identity.user) ?? []
          rights = this.rightsOf(identity)
          if (forbidden.length > 0) rights = { ...rights, forbidden }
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
  private rightsOf({ by, user, isAdmin, untrustedOrigin }: Identity): Rights {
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
    if (own !== null && untrustedOrigin !== undefined)
      reject(
        `provide a user name and password, or a certificate: the rules for anonymous apply only to direct connections to localhost and to --trusted-networks (TRUSTED_NETWORKS), and not to ${untrustedOrigin}`,
      )
    if (own !== null) return own
    if (by === 'nothing') reject('provide a user name and password, or a certificate')
    if (rules !== null) return noRights
    return by === 'password' ? allRights : clientRights
  }
}

function digestOf(text: string): string {
  return createHmac('sha256', digestKey).update(text).digest('base64')
}
