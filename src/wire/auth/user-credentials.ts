/** The credentials of a connection to a node with users or rules. */
import { RoundhouseError } from '../../base/errors.ts'
import type { AccessControl, Identity, Login, Origin } from './access.ts'
import type { Caller } from './caller.ts'
import type { Credentials } from './credentials.ts'
import { peerProofByCertificate } from './peer-proof.ts'
import { type NodePorts, type Principal, trustedPrincipal } from './principal.ts'
import type { Secret, UsedSecrets } from './secret.ts'

const basic = /^Basic +([A-Za-z0-9+/]+={0,2}) *$/i

export class UserCredentials implements Credentials {
  readonly rejection = null
  readonly hasUsers = true
  private readonly node: NodePorts
  private readonly access: AccessControl
  private readonly principalOf: (identity: Identity) => Principal
  private readonly origin: Origin
  private readonly certificate: Caller | null
  private readonly secrets: UsedSecrets
  private byConnection: Principal | null = null
  private asPeer: Principal | null = null
  /** The last password that was accepted. Clients send the same header with each request. */
  private accepted: { header: string; password: Secret; principal: Principal } | null = null

  constructor(
    node: NodePorts,
    access: AccessControl,
    principalOf: (identity: Identity) => Principal,
    origin: Origin,
    certificate: Caller | null,
    secrets: UsedSecrets,
  ) {
    this.node = node
    this.access = access
    this.principalOf = principalOf
    this.origin = origin
    this.certificate = certificate
    this.secrets = secrets
  }

  userNames(): readonly string[] {
    return [...(this.access.files.users?.keys() ?? [])]
  }

  connected(): Principal {
    // Created on first use, so that connections between nodes do not appear as logins in the audit stream.
    this.byConnection ??= this.principalOf(this.access.connected(this.origin, this.certificate))
    return this.byConnection
  }

  ofRequest(header: string | undefined, peerProof?: string): Principal | Promise<Principal> {
    const { certificate, accepted } = this
    if (peerProof !== undefined && this.isPeer(peerProof)) {
      this.asPeer ??= trustedPrincipal(this.node, certificate?.node == null ? null : certificate)
      return this.asPeer
    }
    if (header === undefined) return this.connected()
    if (accepted?.header === header && !accepted.password.isRemoved) {
      this.secrets.use(accepted.password)
      return accepted.principal
    }
    const text = Buffer.from(basic.exec(header)?.[1] ?? '', 'base64').toString()
    const colon = text.indexOf(':')
    if (colon < 0)
      throw new RoundhouseError('UNAUTHENTICATED', {
        why: 'the authorization header must use the Basic scheme',
      })
    return this.login(text.slice(0, colon), text.slice(colon + 1), header)
  }

  whyUntrusted(): string | null {
    return this.secrets.whyUntrusted()
  }

  login(user: string, text: string, header: string | null = null): Principal | Promise<Principal> {
    const settle = ({ identity, password }: Login, isCallOpen: boolean) => {
      const principal = this.principalOf(identity)
      this.secrets.use(password, isCallOpen)
      if (header !== null) this.accepted = { header, password, principal }
      return principal
    }
    const login = this.access.login(this.origin, user, text)
    // A request can be canceled while its password is checked, and another call would then be taken for it.
    return login instanceof Promise
      ? login.then(found => settle(found, header === null))
      : settle(login, true)
  }

  private isPeer(proof: string): boolean {
    // A certificate does not replace a secret that is configured.
    if (!this.access.hasPeerSecrets) return proof === peerProofByCertificate && this.certificate?.node != null
    const secret = this.access.peerSecretOf(proof)
    if (secret !== undefined) this.secrets.use(secret)
    return secret !== undefined
  }
}
