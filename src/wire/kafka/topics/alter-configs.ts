/** AlterConfigs, which replaces all configs of a topic, and IncrementalAlterConfigs, which changes single ones. */
import { hasCode } from '../../../base/errors.ts'
import { checkKeysStay, revisionOf } from '../../../core/metadata/streams.ts'
import type { TopicConfigs } from '../../../core/metadata/topic-configs.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema, type RequestOf } from '../codec/message.ts'
import { boolean, int8, int16, int32, nullableString, string, struct, structs } from '../codec/schema.ts'
import { type Failure, KafkaError } from '../errors.ts'
import { changeTopics } from './administration.ts'
import { configTypes, itemsOf } from './config-table.ts'
import { definitionOf, parseConfigs, requireReplicas, setConfigsOf, settingsOf } from './configs.ts'
import { resourceTypes } from './describe-configs.ts'
import { currentTopic, requireAdministration } from './lookup.ts'

const response = struct({
  throttleTimeMs: int32.default(0),
  responses: structs({
    errorCode: int16.default(0),
    errorMessage: nullableString.default(null),
    resourceType: int8,
    resourceName: string,
  }),
})

export const alterConfigsSchema = defineSchema({
  name: 'AlterConfigs',
  key: 33,
  versions: [0, 2],
  flexibleSince: 2,
  request: struct({
    resources: structs({
      resourceType: int8,
      resourceName: string,
      configs: structs({ name: string, value: nullableString }),
    }),
    validateOnly: boolean.default(false),
  }),
  response,
})

export const incrementalAlterConfigsSchema = defineSchema({
  name: 'IncrementalAlterConfigs',
  key: 44,
  versions: [0, 1],
  flexibleSince: 1,
  request: struct({
    resources: structs({
      resourceType: int8,
      resourceName: string,
      configs: structs({ name: string, operation: int8, value: nullableString }),
    }),
    validateOnly: boolean.default(false),
  }),
  response,
})

export const configOperations = { set: 0, delete: 1, append: 2, subtract: 3 } as const

/** Each failed attempt means that another request has changed the topic. */
const attemptsMax = 16

interface Request<Entry> {
  readonly resources: readonly {
    readonly resourceType: number
    readonly resourceName: string
    readonly configs: readonly Entry[]
  }[]
  readonly validateOnly: boolean
}

type Edit = RequestOf<typeof incrementalAlterConfigsSchema>['resources'][number]['configs'][number]

const reject = ({ resources }: Request<unknown>, failure: Failure) => ({
  responses: resources.map(resource => ({ ...resource, ...failure })),
})

export const alterConfigs = defineApi(alterConfigsSchema, {
  resource: 'topic',
  handle: (request, context) => alterAll(request, context, parseConfigs),
  reject,
})

export const incrementalAlterConfigs = defineApi(incrementalAlterConfigsSchema, {
  resource: 'topic',
  handle: (request, context) => alterAll(request, context, applyEdits),
  reject,
})

async function alterAll<Entry extends { readonly name: string; readonly value: string | null }>(
  { resources, validateOnly }: Request<Entry>,
  context: RequestContext,
  apply: (entries: readonly Entry[], current: TopicConfigs) => TopicConfigs,
) {
  const { inSyncReplicas } = context.brokers()
  const results = await changeTopics(
    resources,
    ({ resourceType, resourceName }) => `${resourceType} ${resourceName}`,
    context,
    async ({ resourceType, resourceName, configs }) => {
      if (resourceType !== resourceTypes.topic)
        throw new KafkaError(
          'INVALID_REQUEST',
          'only the configs of topics can be altered: a node reads its settings when it starts',
        )
      if (new Set(configs.map(({ name }) => name)).size < configs.length)
        throw new KafkaError('INVALID_REQUEST', 'the request repeats a config')
      requireReplicas(resourceName, configs, inSyncReplicas)
      await alter(resourceName, current => apply(configs, current), validateOnly, context)
      return {}
    },
  )
  return { responses: results.map(({ topic, outcome }) => ({ ...topic, ...outcome })) }
}

/** The new configs are stored only if the topic is still the one that they were computed from, so no change is lost. */
async function alter(
  name: string,
  apply: (current: TopicConfigs) => TopicConfigs,
  isDryRun: boolean,
  context: RequestContext,
): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    const stream = await currentTopic(name, context)
    const settings = { compactAfterMs: null, ...settingsOf(apply(setConfigsOf(stream))) }
    if (isDryRun) {
      requireAdministration(name, context)
      return checkKeysStay(stream, settings)
    }
    try {
      await context.service.streams.change(name, {
        ...settings,
        ifId: stream.id,
        ifRevision: revisionOf(stream),
      })
      return
    } catch (error) {
      if (!hasCode(error, 'STREAM_CHANGED') || attempt === attemptsMax) throw error
    }
  }
}

function applyEdits(edits: readonly Edit[], current: TopicConfigs): TopicConfigs {
  const configs = new Map<string, string | null>(Object.entries(current))
  for (const edit of edits) configs.set(edit.name, editedValue(edit, current))
  return parseConfigs(Array.from(configs, ([name, value]) => ({ name, value })))
}

/** Returns null for the default. Throws KafkaError. */
function editedValue({ name, operation, value }: Edit, current: TopicConfigs): string | null {
  const { type, fallback } = definitionOf(name)
  if (operation === configOperations.delete) return null
  if (value === null) throw new KafkaError('INVALID_REQUEST', `the value of ${name} is null`)
  if (operation === configOperations.set) return value
  if (operation !== configOperations.append && operation !== configOperations.subtract)
    throw new KafkaError('INVALID_REQUEST', `invalid operation ${operation} on ${name}: expected 0 to 3`)
  if (type !== configTypes.list)
    throw new KafkaError('INVALID_CONFIG', `${name} is not a list, so it can only be set or deleted`)
  const items = new Set(itemsOf(current[name] ?? fallback))
  for (const item of itemsOf(value))
    if (operation === configOperations.append) items.add(item)
    else items.delete(item)
  return [...items].join(',')
}
