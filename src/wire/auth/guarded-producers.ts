/**
 * The access rules of Kafka's transactions. A transactional ID belongs to its first user until it expires. Another user needs
 * `read` on the cluster to see it, and `admin` to fence it.
 */
import { hasCode } from '../../base/errors.ts'
import { fromUtf8, toLatin1 } from '../../base/lib/bytes.ts'
import type { ProducerService } from '../../cluster/node/producers/coordinator.ts'
import type { Producer } from '../../cluster/node/producers/ports.ts'
import type { Checks } from './checks.ts'
import { audited } from './operation.ts'
import { noRights, objectOf, type Rights } from './rules/rights.ts'

type User = NonNullable<Producer['user']>

/** The stream need not exist yet. The rules of a custom model cannot be listed, so its users pass. */
function mayUseSomeStream(rights: Rights): boolean {
  const hasRule = rights.rules?.some(({ action }) => action === 'produce' || action === 'consume')
  return hasRule ?? rights !== noRights
}

/** `name` is null for an anonymous caller. */
export function guardedProducers(
  producers: ProducerService,
  { guard, deny, authorize, authorizeAppend, streamObject }: Checks,
  name: string | null,
): ProducerService {
  const userWho = (action: 'read' | 'admin'): User => {
    const rights = guard.rights()
    return { name: name ?? '', isPrivileged: rights.may(action, 'cluster') || rights.may('admin', 'cluster') }
  }
  /** Runs a call as this user, and reports it if the ID has another owner. */
  const asUser = async <Request extends { readonly id: string }, Result>(
    request: Request,
    run: (request: Request & { readonly user: User }) => Promise<Result>,
    action: 'read' | 'admin' = 'admin',
  ): Promise<Result> => {
    const user = userWho(action)
    try {
      return await run({ ...request, user })
    } catch (error) {
      if (hasCode(error, 'DENIED'))
        deny('use', `another user's transactional ID ${toLatin1(fromUtf8(request.id))}`)
      throw error
    }
  }
  return {
    async init(options) {
      // Otherwise any caller could take the IDs that applications are going to use, or fill the shards with IDs.
      if (!userWho('admin').isPrivileged && !mayUseSomeStream(guard.rights()))
        authorize('produce', 'stream:*')
      return asUser(options, own => producers.init(own))
    },
    async add(producer, participants) {
      for (const { stream } of participants.partitions ?? [])
        authorizeAppend('produce', objectOf('stream', stream))
      return asUser(producer, own => producers.add(own, participants))
    },
    admit: producer => asUser(producer, own => producers.admit(own)),
    async stageOffsets(producer, group, request, confirm) {
      for (const { stream } of request.offsets) authorize('consume', streamObject(stream))
      return asUser(producer, own => producers.stageOffsets(own, group, request, confirm))
    },
    end: (producer, outcome, confirm) => asUser(producer, own => producers.end(own, outcome, confirm)),
    async abort(id, only) {
      authorize('admin', 'cluster')
      return audited(guard, `abort the transaction of ${id}`, producers.abort(id, only))
    },
    describe: id => asUser({ id }, ({ user }) => producers.describe(id, user), 'read'),
    list: async options => producers.list({ ...options, user: userWho('read') }),
    async ofPartition(location, countMax) {
      authorize('consume', objectOf('stream', location.stream))
      return producers.ofPartition(location, countMax)
    },
  }
}
