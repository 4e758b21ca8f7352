/** The caller's rights, as the bit sets of Kafka's ACL operations. */
import { type Action, objectOf } from '../auth/rules/rights.ts'
import type { RequestContext } from './api.ts'
import { mayAdminister } from './topics/lookup.ts'

/** The value if the request did not ask for them. */
export const operationsOmitted = -(2 ** 31)

const operations = {
  read: 1 << 3,
  write: 1 << 4,
  create: 1 << 5,
  delete: 1 << 6,
  alter: 1 << 7,
  describe: 1 << 8,
  clusterAction: 1 << 9,
  describeConfigs: 1 << 10,
  alterConfigs: 1 << 11,
  idempotentWrite: 1 << 12,
} as const
const describing = operations.describe | operations.describeConfigs

export function topicOperations(name: string, { principal }: RequestContext): number {
  const given = (action: Action, bits: number) =>
    principal.allows(action, objectOf('stream', name)) ? bits : 0
  const deleting = principal.restrictions.has('delete-stream') ? 0 : operations.delete
  return (
    describing |
    given('consume', operations.read) |
    given('produce', operations.write) |
    given('admin', operations.create | deleting | operations.alter | operations.alterConfigs)
  )
}

export function clusterOperations(context: RequestContext): number {
  const { create, alter, alterConfigs, clusterAction, idempotentWrite } = operations
  const administering = mayAdminister('*', context) ? create | alter | alterConfigs | clusterAction : 0
  return describing | idempotentWrite | administering
}
