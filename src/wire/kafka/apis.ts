import type { Api } from './api.ts'
import { apiVersions } from './api-versions.ts'
import { clusterApis } from './cluster/apis.ts'
import { groupApis } from './groups/apis.ts'
import { producerApis } from './producers/apis.ts'
import { recordApis } from './records/apis.ts'
import { saslAuthenticate, saslHandshake } from './sasl.ts'
import { topicApis } from './topics/apis.ts'
import { unsupportedApis } from './unsupported.ts'

const advertised = [
  saslHandshake,
  saslAuthenticate,
  ...topicApis,
  ...recordApis,
  ...groupApis,
  ...producerApis,
  ...clusterApis,
  ...unsupportedApis,
]

/** Every supported API, by its key. */
export const apis: ReadonlyMap<number, Api> = new Map(
  [apiVersions(advertised.map(api => api.schema)), ...advertised].map(api => [api.schema.key, api]),
)
