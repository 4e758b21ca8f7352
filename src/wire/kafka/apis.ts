import type { Api } from './api.ts'
import { apiVersions } from './api-versions.ts'
import { clusterApis } from './cluster/apis.ts'
import { groupApis } from './groups/apis.ts'
import { recordApis } from './records/apis.ts'
import { saslAuthenticate, saslHandshake } from './sasl.ts'
import { topicApis } from './topics/apis.ts'
import { placementApis } from './unsupported/placement.ts'
import { securityApis } from './unsupported/security.ts'
import { transactionApis } from './unsupported/transactions.ts'

const advertised = [
  saslHandshake,
  saslAuthenticate,
  ...topicApis,
  ...recordApis,
  ...groupApis,
  ...clusterApis,
  ...placementApis,
  ...securityApis,
  ...transactionApis,
]

/** Every supported API, by its key. */
export const apis: ReadonlyMap<number, Api> = new Map(
  [apiVersions(advertised.map(api => api.schema)), ...advertised].map(api => [api.schema.key, api]),
)
