/**
 * The caller of a request. Every request of every protocol carries one, and a protocol reaches the node only through
 * `service` and `administer`. A protocol that ignores authentication therefore gets a node that rejects its calls.
 */
import { databaseCount } from '../../base/api/databases.ts'
import { RoundhouseError } from '../../base/errors.ts'
import { extended } from '../../base/lib/extended.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import type { PeerService, Session } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import { type Caller, requireAdmin, requireNode } from './caller.ts'
import { checksOf } from './checks.ts'
import type { Guard } from './guard.ts'
import { guardedService, noPeerService } from './guarded-service.ts'
import { type Operation, perform } from './operation.ts'
import { Restrictions, restrictedService } from './restricted-service.ts'
import { type Action, allRights, keyObject, type Restriction } from './rules/rights.ts'

/**
 * What a request requires before its handler runs. Rights on keys, streams and channels are checked by `service`.
 *
 * | need      | mutual TLS alone  | with users or rules |
 * |-----------|-------------------|---------------------|
 * | `anyone`  | nothing           | nothing             |
 * | `health`  | any certificate   | nothing             |
 * | `client`  | any certificate   | a known user        |
 * | `monitor` | any certificate   | `read` on cluster   |
 * | `operate` | any certificate   | `admin` on cluster  |
 * | `inspect` | any certificate   | `read` on all data  |
 * | `status`  | admin certificate | `read` on cluster   |
 * | `admin`   | admin certificate | `admin` on cluster  |
 * | `node`    | node certificate  | a node's proof      |
 */
export type Need =
  | 'anyone'
  | 'health'
  | 'client'
  | 'monitor'
  | 'operate'
  | 'inspect'
  | 'status'
  | 'admin'
  | 'node'

export interface Principal {
  /** The user's name; null if the caller has not identified itself. */
  readonly user: string | null
  /** Equal for principals that have the same rights. A cache of responses must include it in its keys. */
  readonly key: string
  /** The certificate that limits which node the caller may claim to be; null if no certificate limits that. */
  readonly caller: Caller | null
  /** The node, restricted to what this caller may do. */
  readonly service: Service
  readonly peerService: PeerService
  /** Only for predicting what `service` would do, which checks again. */
  readonly restrictions: Restrictions
  /** Throws UNAUTHENTICATED, DENIED or NOT_A_PEER. `description` completes the sentence "NAME may not …". */
  authorize(need: Need, description: string): void
  /** Checks the operation's rights, runs it and reports it. */
  administer<Request, Result>(
    operation: Operation<Request, Result>,
    request: Request,
    session?: Session | null,
  ): Promise<Result>
  /** Whether `authorize` would pass. Does not report a rejection. */
  may(need: Need): boolean
  /** Whether the rules allow the action. Only for predicting what `service` would do, which checks again. */
  allows(action: Action, object: string): boolean
}

/** The unrestricted node. */
export interface NodePorts {
  readonly service: NodeService
  readonly peerService: PeerService
  /** The caller's name in the event log. Absent for a node. */
  readonly actor?: string
  /** The operations that this node forbids to every caller. */
  readonly forbidden?: readonly Restriction[]
}

/** Every principal is built here, so none lacks the restrictions. `build` gets the node with them applied. */
function principalOf(
  { service: whole, actor = 'a node', forbidden = [] }: NodePorts,
  guard: Guard,
  build: (service: NodeService) => Omit<Principal, 'administer' | 'restrictions'>,
): Principal {
  const restrictions = new Restrictions(forbidden, guard)
  const service = guard === noGuard && forbidden.length === 0 ? whole : restrictedService(whole, restrictions)
  const principal = build(service)
  const administer: Principal['administer'] = async (operation, request, session = null) => {
    principal.authorize(operation.need, 'administer the cluster')
    return perform(
      operation,
      request,
      service,
      extended(checksOf(service, guard), { actor, restrictions, session }),
    )
  }
  // These come last, so that nothing that `build` returns can replace them.
  return extended(principal, { restrictions, administer })
}

const noGuard: Guard = {
  caller: 'a client',
  rights: () => allRights,
  changed: () => new AbortController().signal,
  auditStream: null,
  onDenied() {},
  onAdministered() {},
}

/**
 * A caller to whom no rules apply: the holder of a certificate or, with `caller` null, anyone. `mayBePeer` is false if the
 * node has a peer secret that the caller has not presented.
 */
export function trustedPrincipal(
  node: NodePorts,
  caller: Caller | null = null,
  { mayBePeer = true } = {},
): Principal {
  const isNode = mayBePeer && (caller === null || caller.node !== null)
  const needsAdmin = (need: Need) => need === 'status' || need === 'admin'
  return principalOf(node, noGuard, service => ({
    user: null,
    key: 'trusted',
    caller,
    service: mayBePeer ? service : guardedService(service, noGuard, null),
    peerService: mayBePeer ? node.peerService : noPeerService(noGuard),
    authorize(need, description) {
      if (need === 'node' && !mayBePeer)
        throw new RoundhouseError('NOT_A_PEER', { who: noGuard.caller, what: 'speak as a peer' })
      if (need === 'node') requireNode(caller, 'speak as a peer')
      else if (needsAdmin(need)) requireAdmin(caller, description)
    },
    may: need => (need === 'node' ? isNode : caller === null || !needsAdmin(need) || caller.isAdmin),
    allows: () => true,
  }))
}

/** A caller that failed authentication: every request throws `error`, unless its need is one of `open`. */
export function rejectedPrincipal(
  node: NodePorts,
  error: RoundhouseError,
  open: readonly Need[] = ['anyone'],
): Principal {
  const reject = (): never => {
    throw error
  }
  const guard: Guard = {
    caller: anonymous,
    rights: reject,
    changed: reject,
    auditStream: null,
    onDenied: reject,
    onAdministered: reject,
  }
  return {
    ...guardedPrincipal(node, guard, null, 'rejected'),
    authorize(need) {
      if (!open.includes(need)) reject()
    },
    may: need => open.includes(need),
  }
}

const allData = [
  'geo:*',
  'channel:*',
  ...Array.from({ length: databaseCount }, (_, database) => keyObject(database, '*')),
]

/** How error messages name a caller that has not identified itself. */
export const anonymous = 'a caller without a name'

/** A caller whose rights come from the users file and the rules, as they are at the time of each call. */
export function guardedPrincipal(node: NodePorts, guard: Guard, user: string | null, key: string): Principal {
  const may = (need: Need): boolean => {
    if (need === 'anyone' || need === 'health') return true
    if (need === 'node') return false
    const rights = guard.rights()
    if (need === 'inspect') return allData.every(object => rights.may('read', object))
    if (need === 'client' || rights.may('admin', 'cluster')) return true
    return clusterActionOf(need) === 'read' && rights.may('read', 'cluster')
  }
  return principalOf(node, guard, service => ({
    user,
    key,
    caller: null,
    service: guardedService(service, guard, user),
    peerService: noPeerService(guard),
    authorize(need, what) {
      if (may(need)) return
      const { caller } = guard
      const needed = `the rules do not allow ${clusterActionOf(need)} on cluster`
      const error =
        need === 'node'
          ? new RoundhouseError('NOT_A_PEER', { who: caller, what: 'speak as a peer' })
          : new RoundhouseError('DENIED', { who: caller, what, needed })
      guard.onDenied(error)
      throw error
    },
    may,
    allows: (action, object) => guard.rights().may(action, object),
  }))
}

function clusterActionOf(need: Need): 'read' | 'admin' {
  return need === 'monitor' || need === 'status' ? 'read' : 'admin'
}
