/**
 * The APIs of features that Roundhouse lacks. Many clients send requests without reading ApiVersions, and a closed connection
 * tells them nothing. A request for a list therefore gets an empty one, and any other an error that names the cause.
 */
import { type Api, defineApi } from './api.ts'
import type { ApiSchema } from './codec/message.ts'
import {
  type AnyField,
  array,
  bigint64,
  boolean,
  bytes,
  type Decoded,
  type Encodable,
  int8,
  int16,
  int32,
  int64,
  nullableArray,
  nullableString,
  nullableStructs,
  string,
  struct,
  structs,
} from './codec/schema.ts'
import { errorCodes, KafkaError } from './errors.ts'
import { mapPartitions } from './records/partitions.ts'

interface Outcome {
  readonly errorCode: number
  readonly errorMessage: string | null
}

interface Row<Request extends AnyField, Response extends AnyField> extends ApiSchema<Request, Response> {
  /** Why the API always fails. Without a cause it finds nothing, and fails only if the caller is not admitted. */
  readonly cause?: () => KafkaError
  readonly respond: NoInfer<(request: Decoded<Request>, outcome: Outcome) => Encodable<Response>>
}

function unsupported<Request extends AnyField, Response extends AnyField>({
  cause,
  respond,
  ...schema
}: Row<Request, Response>): Api {
  return defineApi<ApiSchema<Request, Response>>(schema, {
    resource: 'cluster',
    handle(request, { connection }) {
      if (cause === undefined) return respond(request, { errorCode: errorCodes.NONE, errorMessage: null })
      const error = cause()
      // Some responses have no field for a message.
      connection.report(schema.name, error.message)
      throw error
    },
    reject: respond,
  })
}

const outcomeOnly = (_: unknown, outcome: Outcome) => outcome
const throttleTimeMs = int32.default(0)
const failureFields = { errorCode: int16, errorMessage: nullableString }
/** A list that is always empty, so the type of its elements does not matter. */
const emptyList = array(int8).default([])

const placedByCluster = () =>
  new KafkaError(
    'POLICY_VIOLATION',
    'the cluster places replicas and leaders itself, so single partitions cannot be moved',
  )
const topic = struct({ name: string, partitions: array(int32) })
const topicFailures = structs({ name: string, partitions: structs({ partition: int32, ...failureFields }) })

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
const entity = structs({ entityType: string, entityName: nullableString })
const scramMessage = 'SCRAM is not supported: add users to --users-file, and log in with SASL/PLAIN'
const noTokens = () => new KafkaError('DELEGATION_TOKEN_AUTH_DISABLED', 'delegation tokens are not supported')
const principal = struct({ type: string, name: string })
const noText = string.default('')
const noTime = int64.default(-1)
const changeToken = (name: string, key: number) =>
  unsupported({
    name,
    key,
    versions: [0, 2],
    flexibleSince: 2,
    request: struct({ hmac: bytes, periodMs: int64 }),
    response: struct({ errorCode: int16, expiryTimestampMs: noTime, throttleTimeMs }),
    cause: noTokens,
    respond: outcomeOnly,
  })

const topicErrors = structs({ name: string, partitions: structs({ partition: int32, errorCode: int16 }) })

export const unsupportedApis: readonly Api[] = [
  // Moving the replicas and leaders of single partitions. The cluster places whole shards, and does so by itself.
  unsupported({
    name: 'AlterReplicaLogDirs',
    key: 34,
    versions: [0, 2],
    flexibleSince: 2,
    request: struct({ dirs: structs({ path: string, topics: array(topic) }) }),
    response: struct({ throttleTimeMs, topics: topicErrors }),
    cause: placedByCluster,
    respond: ({ dirs }, failure) => ({
      topics: mapPartitions(
        dirs.flatMap(({ topics }) => topics),
        (_, partition) => ({ partition, ...failure }),
      ),
    }),
  }),
  unsupported({
    name: 'ElectLeaders',
    key: 43,
    versions: [0, 2],
    flexibleSince: 2,
    request: struct({ electionType: int8.since(1), topics: nullableArray(topic), timeoutMs: int32 }),
    response: struct({ throttleTimeMs, errorCode: int16.since(1), topics: topicFailures }),
    cause: placedByCluster,
    // A top-level error would hide the messages of the partitions.
    respond: ({ topics }, failure) => ({
      errorCode: topics === null ? failure.errorCode : 0,
      topics: mapPartitions(topics ?? [], (_, partition) => ({ partition, ...failure })),
    }),
  }),
  unsupported({
    name: 'AlterPartitionReassignments',
    key: 45,
    versions: [0, 1],
    flexibleSince: 0,
    request: struct({
      timeoutMs: int32,
      allowReplicationFactorChange: boolean.since(1),
      topics: structs({
        name: string,
        partitions: structs({ partition: int32, replicas: nullableArray(int32) }),
      }),
    }),
    response: struct({
      throttleTimeMs,
      allowReplicationFactorChange: boolean.since(1).default(true),
      ...failureFields,
      topics: topicFailures,
    }),
    cause: placedByCluster,
    respond: ({ topics }, failure) => ({
      ...failure,
      topics: mapPartitions(topics, (_, { partition }) => ({ partition, ...failure })),
    }),
  }),
  unsupported({
    name: 'ListPartitionReassignments',
    key: 46,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({ timeoutMs: int32, topics: nullableArray(topic) }),
    response: struct({ throttleTimeMs, ...failureFields, topics: emptyList }),
    respond: outcomeOnly,
  }),

  // ACLs, quotas, SCRAM credentials and delegation tokens. Roundhouse has its users and access rules in files.
  unsupported({
    name: 'DescribeAcls',
    key: 29,
    ...aclVersions,
    request: acl,
    response: struct({ throttleTimeMs, ...failureFields, resources: emptyList }),
    cause: noAcls,
    respond: outcomeOnly,
  }),
  unsupported({
    name: 'CreateAcls',
    key: 30,
    ...aclVersions,
    request: struct({ creations: array(acl) }),
    response: struct({ throttleTimeMs, results: structs(failureFields) }),
    cause: noAcls,
    respond: ({ creations }, failure) => ({ results: creations.map(() => failure) }),
  }),
  unsupported({
    name: 'DeleteAcls',
    key: 31,
    ...aclVersions,
    request: struct({ filters: array(acl) }),
    response: struct({
      throttleTimeMs,
      results: structs({ ...failureFields, matchingAcls: emptyList }),
    }),
    cause: noAcls,
    respond: ({ filters }, failure) => ({ results: filters.map(() => failure) }),
  }),
  unsupported({
    name: 'DescribeClientQuotas',
    key: 48,
    versions: [0, 1],
    flexibleSince: 1,
    request: struct({
      components: structs({ entityType: string, matchType: int8, match: nullableString }),
      strict: boolean,
    }),
    response: struct({ throttleTimeMs, ...failureFields, entries: emptyList }),
    respond: outcomeOnly,
  }),
  unsupported({
    name: 'AlterClientQuotas',
    key: 49,
    versions: [0, 1],
    flexibleSince: 1,
    request: struct({
      // The value is a double, which is never read.
      entries: structs({ entity, operations: structs({ key: string, value: bigint64, remove: boolean }) }),
      validateOnly: boolean,
    }),
    response: struct({ throttleTimeMs, entries: structs({ ...failureFields, entity }) }),
    cause: () => new KafkaError('INVALID_REQUEST', 'client quotas are not supported'),
    respond: ({ entries }, failure) => ({ entries: entries.map(entry => ({ ...entry, ...failure })) }),
  }),
  unsupported({
    name: 'DescribeUserScramCredentials',
    key: 50,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({ users: nullableStructs({ name: string }) }),
    response: struct({
      throttleTimeMs,
      ...failureFields,
      results: structs({ name: string, ...failureFields, credentials: emptyList }),
    }),
    respond: ({ users }, outcome) => ({
      ...outcome,
      results: (users ?? []).map(({ name }) => ({
        name,
        errorCode: errorCodes.RESOURCE_NOT_FOUND,
        errorMessage: scramMessage,
      })),
    }),
  }),
  unsupported({
    name: 'AlterUserScramCredentials',
    key: 51,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({
      deletions: structs({ name: string, mechanism: int8 }),
      upsertions: structs({ name: string, mechanism: int8, iterations: int32, salt: bytes, password: bytes }),
    }),
    response: struct({ throttleTimeMs, results: structs({ name: string, ...failureFields }) }),
    cause: () => new KafkaError('UNSUPPORTED_SASL_MECHANISM', scramMessage),
    respond: ({ deletions, upsertions }, failure) => ({
      results: Array.from(new Set([...deletions, ...upsertions].map(({ name }) => name)), name => ({
        name,
        ...failure,
      })),
    }),
  }),
  unsupported({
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
    cause: noTokens,
    respond: outcomeOnly,
  }),
  changeToken('RenewDelegationToken', 39),
  changeToken('ExpireDelegationToken', 40),
  unsupported({
    name: 'DescribeDelegationToken',
    key: 41,
    versions: [0, 3],
    flexibleSince: 2,
    request: struct({ owners: nullableArray(principal) }),
    response: struct({ errorCode: int16, tokens: emptyList, throttleTimeMs }),
    cause: noTokens,
    respond: outcomeOnly,
  }),
]
