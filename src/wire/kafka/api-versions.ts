import { type Api, defineApi } from './api.ts'
import { type ApiSchema, apiVersionsKey, defineSchema } from './codec/message.ts'
import { int16, int32, string, struct, structs } from './codec/schema.ts'

export const apiVersionsSchema = defineSchema({
  name: 'ApiVersions',
  key: apiVersionsKey,
  versions: [0, 4],
  flexibleSince: 3,
  request: struct({
    clientSoftwareName: string.since(3).default(''),
    clientSoftwareVersion: string.since(3).default(''),
  }),
  response: struct({
    errorCode: int16.default(0),
    apiKeys: structs({ apiKey: int16, minVersion: int16, maxVersion: int16 }),
    throttleTimeMs: int32.since(1).default(0),
  }),
})

/** Advertises itself and `others`. */
export function apiVersions(others: readonly ApiSchema[]): Api {
  const apiKeys = [apiVersionsSchema, ...others]
    .map(({ key, versions }) => ({ apiKey: key, minVersion: versions[0], maxVersion: versions[1] }))
    .sort((a, b) => a.apiKey - b.apiKey)
  return defineApi(apiVersionsSchema, {
    resource: 'cluster',
    isPublic: true,
    handle: () => ({ apiKeys }),
    reject: (_, { errorCode }) => ({ errorCode, apiKeys }),
  })
}
