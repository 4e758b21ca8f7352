/** ACLs, quotas, SCRAM credentials and delegation tokens. Roundhouse has its users and access rules in files. */
import type { Api } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import {
  array,
  bigint64,
  boolean,
  bytes,
  int8,
  int16,
  int32,
  int64,
  nullableArray,
  nullableString,
  string,
  struct,
} from '../codec/schema.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { emptyList, failing, failureFields, finding, throttleTimeMs } from './define.ts'

/** A Kafka broker without an authorizer returns the same code, so tools know to continue without ACLs. */
const noAcls = () =>
  new KafkaError(
    'SECURITY_DISABLED',
    "Kafka's ACLs are not supported: use the access rules of --acl-policy-file",
  )

const aclVersions = { versions: [0, 3], flexibleSince: 2 } as const
/** An ACL has the same fields as a filter, but none of them is null. */
const acl = struct({
  resourceType: int8,
  resourceName: nullableString,
  patternType: int8.since(1),
  principal: nullableString,
  host: nullableString,
  operation: int8,
  permissionType: int8,
})

const describeAcls = failing(
  defineSchema({
    name: 'DescribeAcls',
    key: 29,
    ...aclVersions,
    request: acl,
    response: struct({ throttleTimeMs, ...failureFields, resources: emptyList }),
  }),
  noAcls,
  (_, failure) => failure,
)

const createAcls = failing(
  defineSchema({
    name: 'CreateAcls',
    key: 30,
    ...aclVersions,
    request: struct({ creations: array(acl) }),
    response: struct({ throttleTimeMs, results: array(struct(failureFields)) }),
  }),
  noAcls,
  ({ creations }, failure) => ({ results: creations.map(() => failure) }),
)

const deleteAcls = failing(
  defineSchema({
    name: 'DeleteAcls',
    key: 31,
    ...aclVersions,
    request: struct({ filters: array(acl) }),
    response: struct({
      throttleTimeMs,
      results: array(struct({ ...failureFields, matchingAcls: emptyList })),
    }),
  }),
  noAcls,
  ({ filters }, failure) => ({ results: filters.map(() => failure) }),
)

const describeQuotas = finding(
  defineSchema({
    name: 'DescribeClientQuotas',
    key: 48,
    versions: [0, 1],
    flexibleSince: 1,
    request: struct({
      components: array(struct({ entityType: string, matchType: int8, match: nullableString })),
      strict: boolean,
    }),
    response: struct({ throttleTimeMs, ...failureFields, entries: emptyList }),
  }),
  (_, outcome) => outcome,
)

const entity = array(struct({ entityType: string, entityName: nullableString }))

const alterQuotas = failing(
  defineSchema({
    name: 'AlterClientQuotas',
    key: 49,
    versions: [0, 1],
    flexibleSince: 1,
    request: struct({
      // The value is a double, which is never read.
      entries: array(
        struct({ entity, operations: array(struct({ key: string, value: bigint64, remove: boolean })) }),
      ),
      validateOnly: boolean,
    }),
    response: struct({ throttleTimeMs, entries: array(struct({ ...failureFields, entity })) }),
  }),
  () => new KafkaError('INVALID_REQUEST', 'client quotas are not supported'),
  ({ entries }, failure) => ({ entries: entries.map(entry => ({ ...entry, ...failure })) }),
)

const scramMessage = 'SCRAM is not supported: add users to --users-file, and log in with SASL/PLAIN'

const describeScram = finding(
  defineSchema({
    name: 'DescribeUserScramCredentials',
    key: 50,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({ users: nullableArray(struct({ name: string })) }),
    response: struct({
      throttleTimeMs,
      ...failureFields,
      results: array(struct({ name: string, ...failureFields, credentials: emptyList })),
    }),
  }),
  ({ users }, outcome) => ({
    ...outcome,
    results: (users ?? []).map(({ name }) => ({
      name,
      errorCode: errorCodes.RESOURCE_NOT_FOUND,
      errorMessage: scramMessage,
    })),
  }),
)

const alterScram = failing(
  defineSchema({
    name: 'AlterUserScramCredentials',
    key: 51,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({
      deletions: array(struct({ name: string, mechanism: int8 })),
      upsertions: array(
        struct({ name: string, mechanism: int8, iterations: int32, salt: bytes, password: bytes }),
      ),
    }),
    response: struct({ throttleTimeMs, results: array(struct({ name: string, ...failureFields })) }),
  }),
  () => new KafkaError('UNSUPPORTED_SASL_MECHANISM', scramMessage),
  ({ deletions, upsertions }, failure) => ({
    results: Array.from(new Set([...deletions, ...upsertions].map(({ name }) => name)), name => ({
      name,
      ...failure,
    })),
  }),
)

const noTokens = () => new KafkaError('DELEGATION_TOKEN_AUTH_DISABLED', 'delegation tokens are not supported')
const principal = struct({ type: string, name: string })
const noText = string.default('')
const noTime = int64.default(-1)

const createToken = failing(
  defineSchema({
    name: 'CreateDelegationToken',
    key: 38,
    versions: [0, 3],
    flexibleSince: 2,
    request: struct({
      ownerType: nullableString.since(3),
      ownerName: nullableString.since(3),
      renewers: array(principal),
      maxLifetimeMs: int64,
    }),
    response: struct({
      errorCode: int16,
      ownerType: noText,
      ownerName: noText,
      requesterType: noText.since(3),
      requesterName: noText.since(3),
      issueTimestampMs: noTime,
      expiryTimestampMs: noTime,
      maxTimestampMs: noTime,
      tokenId: noText,
      hmac: bytes.default(Buffer.alloc(0)),
      throttleTimeMs,
    }),
  }),
  noTokens,
  (_, failure) => failure,
)

const changeToken = (name: string, key: number) =>
  failing(
    defineSchema({
      name,
      key,
      versions: [0, 2],
      flexibleSince: 2,
      request: struct({ hmac: bytes, periodMs: int64 }),
      response: struct({ errorCode: int16, expiryTimestampMs: noTime, throttleTimeMs }),
    }),
    noTokens,
    (_, failure) => failure,
  )

const describeTokens = failing(
  defineSchema({
    name: 'DescribeDelegationToken',
    key: 41,
    versions: [0, 3],
    flexibleSince: 2,
    request: struct({ owners: nullableArray(principal) }),
    response: struct({ errorCode: int16, tokens: emptyList, throttleTimeMs }),
  }),
  noTokens,
  (_, failure) => failure,
)

export const securityApis: readonly Api[] = [
  describeAcls,
  createAcls,
  deleteAcls,
  describeQuotas,
  alterQuotas,
  describeScram,
  alterScram,
  createToken,
  changeToken('RenewDelegationToken', 39),
  changeToken('ExpireDelegationToken', 40),
  describeTokens,
]
